{{/* Changes whenever the nodes must restart. The Job compares it with that of the running pods. */}}
{{- define "coordinator.podChecksum" -}}
{{- $spec := include "coordinator.podSpec" . | fromYaml -}}
{{- $settings := include "coordinator.settings" . | fromYaml -}}
{{- $all := list $spec $settings .Values.podLabels .Values.commonLabels .Values.podAnnotations -}}
{{- ternary "paused" (toJson $all | sha256sum) .Values.paused -}}
{{- end -}}

{{/* Renders the spec of a node's pod. */}}
{{- define "coordinator.podSpec" -}}
{{- $name := include "coordinator.name" . }}
{{- $selector := include "coordinator.selector" . }}
{{- $tls := include "coordinator.tls" . | fromYaml }}
{{- $members := list }}
{{- range until (int .Values.replicaCount) }}
{{- $members = append $members (printf "%s-%d=%s-%d.%s-nodes.$(NAMESPACE).svc:2380" $name . $name . $name) }}
{{- end }}
      automountServiceAccountToken: false
      # Service links would add variables that begin with COORDINATOR_, which is also the prefix of settings.
      enableServiceLinks: false
      terminationGracePeriodSeconds: {{ add 45 .Values.dnsCacheSeconds }}
      securityContext: {{- include "coordinator.podSecurityContext" . | nindent 8 }}
      {{- include "coordinator.pullSecrets" . }}
      {{- include "coordinator.podFields" (pick .Values "serviceAccountName" "priorityClassName") }}
      {{- include "coordinator.podFields" (pick .Values "nodeSelector" "tolerations" "affinity" "topologySpreadConstraints") }}
      {{- if not .Values.topologySpreadConstraints }}
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: {{ .Values.spread.machines }}
          nodeTaintsPolicy: Honor
          labelSelector:
            matchLabels: { {{- $selector -}} }
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: {{ .Values.spread.zones }}
          labelSelector:
            matchLabels: { {{- $selector -}} }
      {{- end }}
      containers:
        - name: coordinator
          {{- include "coordinator.image" . | nindent 10 }}
          {{- if .Values.paused }}
          # This pod starts its node when the pause ends. Otherwise, the first pod that Kubernetes replaces would find no
          # majority, and the update would wait for it forever.
          command:
            - sh
            - -c
            - |
              test -e /etc/pause/PAUSED || exec coordinator serve
              trap exit TERM
              while test -e /etc/pause/PAUSED; do sleep 1; done
          {{- end }}
          args: [serve]
          envFrom:
            - configMapRef: {name: {{ toYaml $name }}}
          env:
            - name: COORDINATOR_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - name: COORDINATOR_CLUSTER
              value: "{{ join ",\\\n                " $members }}"
            # The token keeps clusters apart if a pod of another namespace gets a former address of one of these pods.
            - {name: COORDINATOR_CLUSTER_TOKEN, value: $(NAMESPACE)}
            # This is set when a member is added or replaced, so that a pod without data joins the others.
            - name: COORDINATOR_REJOIN
              valueFrom: {configMapKeyRef: {name: {{ $name }}-members, key: rejoin, optional: true}}
            - {name: COORDINATOR_TLS_CERT_FILE, value: /etc/coordinator/{{ replace "POD" "$(COORDINATOR_NAME)" $tls.files.cert }}}
            - {name: COORDINATOR_TLS_KEY_FILE, value: /etc/coordinator/{{ replace "POD" "$(COORDINATOR_NAME)" $tls.files.key }}}
            - {name: COORDINATOR_PEER_TLS_CERT_FILE, value: $(COORDINATOR_TLS_CERT_FILE)}
            - {name: COORDINATOR_PEER_TLS_KEY_FILE, value: $(COORDINATOR_TLS_KEY_FILE)}
            # In the pod, coordctl uses the node's certificate, which may read the status but no keys.
            - {name: COORDINATOR_ENDPOINTS, value: "localhost:2379"}
            - {name: COORDINATOR_CACERT, value: /etc/coordinator/{{ $tls.files.cacert }}}
            - {name: COORDINATOR_CERT, value: $(COORDINATOR_TLS_CERT_FILE)}
            - {name: COORDINATOR_KEY, value: $(COORDINATOR_TLS_KEY_FILE)}
            {{- with .Values.extraEnv }}{{ toYaml . | nindent 12 }}{{ end }}
          ports:
            {{- range include "coordinator.clientPorts" . | fromYamlArray }}
            - {name: {{ .name }}, containerPort: {{ .port }}, protocol: {{ .protocol }}}
            {{- end }}
            - {name: peer, containerPort: 2380}
            - {name: monitoring, containerPort: 2381}
          # A stopping node serves for 5 s, until the Service has dropped it. It also stays while DNS caches may have the
          # old address of another pod, because evictions ignore minReadySeconds, as do updates before Kubernetes 1.34.
          lifecycle:
            preStop:
              exec:
                command:
                  - python3
                  - -c
                  - |
                    import json, subprocess, time
                    try:
                        status = subprocess.check_output(["coordctl", "--timeout=2", "status", "-o", "json"], timeout=10)
                        members = json.loads(status)["members"]
                    except subprocess.SubprocessError:
                        members = []
                    time.sleep(max([5] + [{{ .Values.dnsCacheSeconds }} - each.get("uptime_s", 0) for each in members]))
          {{- if not .Values.paused }}
          # A node with much data takes a while to recover.
          startupProbe:
            httpGet: {path: /livez, port: monitoring}
            periodSeconds: 1
            failureThreshold: 600
          # Liveness does not depend on the other nodes, because a restart would not bring back a majority.
          livenessProbe:
            httpGet: {path: /livez, port: monitoring}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          # This probe has no delay, because TTLs run as soon as there is a leader, and clients must then get through.
          readinessProbe:
            httpGet: {path: /readyz, port: monitoring}
            periodSeconds: 1
            timeoutSeconds: 2
            failureThreshold: 6
          {{- end }}
          resources: {{- toYaml .Values.resources | nindent 12 }}
          securityContext: {{- toYaml .Values.containerSecurityContext | nindent 12 }}
          volumeMounts:
            # Don't use subPath here, because the pod would not see renewed certificates.
            - {name: certificates, mountPath: /etc/coordinator, readOnly: true}
            - {name: data, mountPath: /var/lib/coordinator}
            - {name: backups, mountPath: /var/backups/coordinator}
            {{- if .Values.paused }}
            - {name: pause, mountPath: /etc/pause}
            {{- end }}
            {{- with .Values.extraVolumeMounts }}{{ toYaml . | nindent 12 }}{{ end }}
      volumes:
        - name: certificates
          # The mode is 0440: root owns the files, and fsGroup may read them.
          secret: {secretName: {{ toYaml $tls.secret }}, defaultMode: 288}
        {{- if .Values.paused }}
        - {name: pause, configMap: {name: {{ toYaml $name }}}}
        {{- end }}
        {{- with .Values.extraVolumes }}{{ toYaml . | nindent 8 }}{{ end }}
{{- end -}}

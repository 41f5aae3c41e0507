{{- $name := include "coordinator.name" . }}
{{- $selector := include "coordinator.selector" . }}
{{- $tls := include "coordinator.tls" . | fromYaml }}
{{- $members := list }}
{{- range until (int .Values.replicaCount) }}
{{- $members = append $members (printf "%s-%d=%s-%d.%s-nodes.$(NAMESPACE).svc:2380" $name . $name . $name) }}
{{- end }}
apiVersion: apps/v1
kind: StatefulSet
{{ include "coordinator.metadata" (dict "root" .) }}
spec:
  serviceName: {{ $name }}-nodes
  # This number must agree with COORDINATOR_CLUSTER. Changing it does not add or remove members of the cluster.
  replicas: {{ .Values.replicaCount }}
  # Start all pods at once. Otherwise the second pod would wait for the first, which can't be ready without a majority.
  podManagementPolicy: Parallel
  selector:
    matchLabels: { {{- $selector -}} }
  template:
    metadata:
      labels: {{- merge (fromYaml $selector) .Values.podLabels .Values.commonLabels | toYaml | nindent 8 }}
      {{- $checksum := dict "checksum/settings" (include "coordinator.settings" . | sha256sum) }}
      annotations: {{- merge $checksum .Values.podAnnotations | toYaml | nindent 8 }}
    spec:
      automountServiceAccountToken: false
      # Service links would add variables that begin with COORDINATOR_, which is also the prefix of settings.
      enableServiceLinks: false
      securityContext: {{- include "coordinator.podSecurityContext" . | nindent 8 }}
      {{- include "coordinator.podFields" (pick .Values "imagePullSecrets" "serviceAccountName" "priorityClassName") }}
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
          # A node with much data takes a while to recover.
          startupProbe:
            httpGet: {path: /livez, port: monitoring}
            periodSeconds: 2
            failureThreshold: 300
          # Liveness does not depend on the other nodes, because a restart would not bring back a majority.
          livenessProbe:
            httpGet: {path: /livez, port: monitoring}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: monitoring}
            # This delay pauses a rolling update until the pod's old address has expired from DNS caches (30 s by
            # default). minReadySeconds can't be used: before Kubernetes 1.34, it has no effect with Parallel.
            initialDelaySeconds: {{ .Values.dnsCacheSeconds }}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 3
          resources: {{- toYaml .Values.resources | nindent 12 }}
          securityContext: {{- toYaml .Values.containerSecurityContext | nindent 12 }}
          volumeMounts:
            # Don't use subPath here, because the pod would not see renewed certificates.
            - {name: certificates, mountPath: /etc/coordinator, readOnly: true}
            - {name: data, mountPath: /var/lib/coordinator}
            - {name: backups, mountPath: /var/backups/coordinator}
            {{- with .Values.extraVolumeMounts }}{{ toYaml . | nindent 12 }}{{ end }}
      volumes:
        - name: certificates
          # The mode is 0440: root owns the files, and fsGroup may read them.
          secret: {secretName: {{ toYaml $tls.secret }}, defaultMode: 288}
        {{- with .Values.extraVolumes }}{{ toYaml . | nindent 8 }}{{ end }}
  volumeClaimTemplates:
    {{- range list "data" "backups" }}
    {{- $volume := get $.Values.storage . }}
    - metadata: {name: {{ . }}}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: {{ toYaml $volume.size }}}}
        {{- with $volume.storageClass }}
        storageClassName: {{ eq . "-" | ternary "" . | quote }}
        {{- end }}
    {{- end }}

{{- include "coordinator.completeValues" . -}}
{{- define "coordinator.agentSettings" -}}
{{- $name := include "coordinator.name" . -}}
# These names are in the nodes' certificates. The word before .svc is their namespace.
retry_join = [
  {{- range until (int .Values.replicaCount) }}
  "{{ $name }}-{{ . }}.{{ $name }}-nodes.{{ $.Release.Namespace }}.svc",
  {{- end }}
]
data_dir  = "/var/lib/coordinator-agent"
ca_file   = "/etc/coordinator/agent/ca.pem"
cert_file = "/etc/coordinator/agent/agent.pem"
key_file  = "/etc/coordinator/agent/agent.key"
log_json  = true
{{- end }}
{{- if .Values.agent.enabled }}
{{- if not (and .Values.gateways.consul.enabled (eq (int .Values.gateways.consul.port) 8500)) }}
{{- fail "agent.enabled needs gateways.consul.enabled, with the port 8500." }}
{{- end }}
{{- $name := print (include "coordinator.name" .) "-agent" }}
{{- $namespace := .Values.agent.namespace | default $name }}
{{- $label := dict "app.kubernetes.io/name" $name }}
{{- $metadata := include "coordinator.metadata" (dict "root" . "suffix" "-agent" "namespace" $namespace "labels" $label) }}
{{- if .Values.agent.createNamespace }}
{{- if eq $namespace .Release.Namespace }}
{{- fail "The agents can only share the nodes' namespace with agent.createNamespace=false." }}
{{- end }}
apiVersion: v1
kind: Namespace
metadata:
  name: {{ toYaml $namespace }}
  # Only this Pod Security level allows hostNetwork and hostPath, so the agents get a namespace of their own.
  labels: {pod-security.kubernetes.io/enforce: privileged}
---
{{- end }}
apiVersion: v1
kind: ConfigMap
{{ $metadata }}
data:
  agent.hcl: | {{- include "coordinator.agentSettings" . | nindent 4 }}
---
apiVersion: apps/v1
kind: DaemonSet
{{ $metadata }}
spec:
  selector:
    matchLabels: {app.kubernetes.io/name: {{ $name }}}
  template:
    metadata:
      labels: {{- merge (dict) $label .Values.commonLabels | toYaml | nindent 8 }}
      annotations:
        checksum/settings: {{ include "coordinator.agentSettings" . | sha256sum | quote }}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      hostNetwork: true
      dnsPolicy: ClusterFirstWithHostNet
      {{- include "coordinator.pullSecrets" . }}
      {{- include "coordinator.podFields" (pick .Values.agent "nodeSelector" "tolerations") }}
      securityContext:
        seccompProfile: {type: RuntimeDefault}
      # Kubernetes creates a hostPath folder with root as its owner, so this container gives it to the agent's user.
      initContainers:
        - name: own-data
          {{- include "coordinator.image" . | nindent 10 }}
          command: [chown, "10001:10001", /var/lib/coordinator-agent]
          securityContext:
            runAsUser: 0
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL], add: [CHOWN]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/coordinator-agent}
      containers:
        - name: agent
          {{- include "coordinator.image" . | nindent 10 }}
          # Pods find the agent at status.hostIP, and so does everything else that can reach the machine: keep
          # authentication on, and ports 8500 and 8600 closed in the firewall. The TTL leaves time to replace the pod.
          args:
            - agent
            - -config-dir=/etc/consul.d
            - -node=$(NODE_NAME)
            - -advertise=$(HOST_IP)
            - -client=127.0.0.1 $(HOST_IP)
            - --ttl=30
            {{- with .Values.agent.extraArgs }}{{ toYaml . | nindent 12 }}{{ end }}
          env:
            - name: NODE_NAME
              valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
            - name: HOST_IP
              valueFrom: {fieldRef: {fieldPath: status.hostIP}}
          readinessProbe:
            httpGet: {path: /readyz, port: 8500}
          resources: {{- toYaml .Values.agent.resources | nindent 12 }}
          securityContext:
            runAsNonRoot: true
            runAsUser: 10001
            runAsGroup: 10001
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: config, mountPath: /etc/consul.d, readOnly: true}
            - {name: certificate, mountPath: /etc/coordinator/agent, readOnly: true}
            - {name: data, mountPath: /var/lib/coordinator-agent}
      volumes:
        - name: config
          configMap: {name: {{ $name }}}
        - name: certificate
          hostPath: {path: {{ quote .Values.agent.certificatePath }}, type: Directory}
        # The data is on the machine, so that the host's id and registrations outlast the pod.
        - name: data
          hostPath: {path: /var/lib/{{ $name }}, type: DirectoryOrCreate}
{{- end }}

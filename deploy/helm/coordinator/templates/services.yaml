# This Service gives each pod a name that stays when its address changes.
apiVersion: v1
kind: Service
{{ include "coordinator.metadata" (dict "root" . "suffix" "-nodes") }}
spec:
  clusterIP: None
  # No node is ready until it has found the others.
  publishNotReadyAddresses: true
  selector: { {{- include "coordinator.selector" . -}} }
  ports: {{- include "coordinator.clientPorts" . | nindent 4 }}
    - {name: peer, port: 2380}
    - {name: monitoring, port: 2381}
---
# This Service gives clients one address, with only the nodes that are ready.
apiVersion: v1
kind: Service
{{ include "coordinator.metadata" (dict "root" .) }}
  {{- with .Values.service.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  {{- if ne .Values.service.type "ClusterIP" }}
  type: {{ .Values.service.type }}
  {{- end }}
  {{- with .Values.service.loadBalancerSourceRanges }}
  loadBalancerSourceRanges: {{ toJson . }}
  {{- end }}
  selector: { {{- include "coordinator.selector" . -}} }
  ports: {{- include "coordinator.clientPorts" . | nindent 4 }}

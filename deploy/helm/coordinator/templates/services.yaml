{{- include "coordinator.completeValues" . -}}
{{- $withoutDns := dict "Values" (dict "gateways" (omit .Values.gateways "dns")) -}}
# This Service gives each pod a name that stays when its address changes.
apiVersion: v1
kind: Service
{{ include "coordinator.metadata" (dict "root" . "suffix" "-nodes") }}
spec:
  clusterIP: None
  # Publish unready pods too, because a node becomes ready only after it has found the other nodes.
  publishNotReadyAddresses: true
  selector: { {{- include "coordinator.selector" . -}} }
  ports: {{- include "coordinator.clientPorts" $withoutDns | nindent 4 }}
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
  ports: {{- include "coordinator.clientPorts" $withoutDns | nindent 4 }}
{{- if .Values.gateways.dns.enabled }}
---
# DNS has its own Service, because it has no authentication and so must not be exposed by a load balancer. Besides, Helm
# 3 drops one of two ports with the same number when it adds them to an existing Service.
apiVersion: v1
kind: Service
{{ include "coordinator.metadata" (dict "root" . "suffix" "-dns") }}
spec:
  selector: { {{- include "coordinator.selector" . -}} }
  ports:
    - {name: dns, port: {{ .Values.gateways.dns.port }}, protocol: TCP}
    - {name: dns-udp, port: {{ .Values.gateways.dns.port }}, protocol: UDP}
{{- end }}

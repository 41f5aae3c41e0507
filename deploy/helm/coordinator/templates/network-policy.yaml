{{- include "coordinator.completeValues" . -}}
{{- if .Values.networkPolicy.enabled }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
{{ include "coordinator.metadata" (dict "root" .) }}
spec:
  podSelector:
    matchLabels: { {{- include "coordinator.selector" . -}} }
  # Outgoing connections stay open, because health checks and webhooks may go anywhere.
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: 2379}, {port: 2380}]
      from:
        - podSelector:
            matchLabels: { {{- include "coordinator.selector" . -}} }
    - ports: [{port: 2379}]
      from:
        - podSelector:
            matchLabels: {app.kubernetes.io/name: {{ include "coordinator.name" . }}-prepare}
        - podSelector:
            matchLabels: {app.kubernetes.io/name: {{ include "coordinator.name" . }}-users}
    - ports:
        {{- range include "coordinator.clientPorts" . | fromYamlArray }}
        - {port: {{ .port }}, protocol: {{ .protocol }}}
        {{- end }}
      {{- with .Values.networkPolicy.clients }}
      from: {{- toYaml . | nindent 8 }}
      {{- end }}
    - ports: [{port: 2381}]
      {{- with .Values.networkPolicy.monitoring }}
      from: {{- toYaml . | nindent 8 }}
      {{- end }}
{{- end }}

{{- include "coordinator.completeValues" . -}}
{{- if .Values.podDisruptionBudget.enabled }}
apiVersion: policy/v1
kind: PodDisruptionBudget
{{ include "coordinator.metadata" (dict "root" .) }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { {{- include "coordinator.selector" . -}} }
{{- end }}

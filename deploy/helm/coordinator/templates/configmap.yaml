{{- include "coordinator.completeValues" . -}}
apiVersion: v1
kind: ConfigMap
{{ include "coordinator.metadata" (dict "root" .) }}
# A node reads these settings when its container starts.
data: {{- include "coordinator.settings" . | nindent 2 }}
  {{- if .Values.paused }}
  PAUSED: "true"
  {{- end }}

{{- include "coordinator.completeValues" . -}}
{{- if .Values.podMonitor.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
{{ include "coordinator.metadata" (dict "root" . "labels" .Values.podMonitor.labels) }}
spec:
  selector:
    matchLabels: { {{- include "coordinator.selector" . -}} }
  podMetricsEndpoints:
    - port: monitoring
      interval: {{ .Values.podMonitor.interval }}
      relabelings:
        # The alert rules expect one job for each cluster, with a name that begins with "coordinator".
        - {action: replace, targetLabel: job, replacement: coordinator/{{ .Release.Namespace }}/{{ include "coordinator.name" . }}}
        - {action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
{{- end }}
{{- if .Values.prometheusRule.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
{{ include "coordinator.metadata" (dict "root" . "labels" .Values.prometheusRule.labels) }}
spec: {{- .Files.Get "files/alerts.yml" | nindent 2 }}
{{- end }}

{{- include "coordinator.completeValues" . -}}
{{- if .Values.ingress.enabled }}
{{- $name := include "coordinator.name" . }}
{{- if not .Values.ingress.hosts }}
{{- fail "ingress.enabled needs ingress.hosts, because the dashboard takes all paths of its host." }}
{{- end }}
{{- $nginx := dict "backend-protocol" "HTTPS" "proxy-ssl-verify" "on" "proxy-ssl-verify-depth" "4" }}
{{- $_ := set $nginx "proxy-ssl-secret" (printf "%s/%s-ingress" .Release.Namespace $name) }}
{{- $_ := set $nginx "proxy-ssl-name" (printf "%s.%s.svc" $name .Release.Namespace) }}
{{- $annotations := dict }}
{{- range $key, $value := $nginx }}{{ $_ := set $annotations (print "nginx.ingress.kubernetes.io/" $key) $value }}{{ end }}
apiVersion: networking.k8s.io/v1
kind: Ingress
{{ include "coordinator.metadata" (dict "root" .) }}
  annotations: {{- mergeOverwrite $annotations .Values.ingress.annotations | toYaml | nindent 4 }}
spec:
  {{- with .Values.ingress.className }}
  ingressClassName: {{ quote . }}
  {{- end }}
  {{- with .Values.ingress.tls }}
  tls: {{- toYaml . | nindent 4 }}
  {{- end }}
  rules:
    {{- range .Values.ingress.hosts }}
    - host: {{ quote . }}
      http:
        paths:
          - path: /
            pathType: Prefix
            backend:
              service: {name: {{ quote $name }}, port: {name: client}}
    {{- end }}
{{- end }}

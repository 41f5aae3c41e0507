{{- include "coordinator.completeValues" . -}}
{{- if .Values.tls.certManager.enabled }}
{{- $name := include "coordinator.name" . }}
{{- $issuer := .Values.tls.certManager.issuerRef | default (dict "name" (print $name "-ca")) }}
{{- $names := list }}
{{- $addresses := list }}
{{- $members := list }}
{{- range $pod, $hosts := include "coordinator.hosts" . | fromYaml }}
{{- $members = append $members (print "coordinator://member/" $pod) }}
{{- range $hosts }}
{{- if regexMatch "^[0-9.]+$|:" . }}{{ $addresses = append $addresses . }}{{ else }}{{ $names = append $names . }}{{ end }}
{{- end }}
{{- end }}
apiVersion: cert-manager.io/v1
kind: Certificate
{{ include "coordinator.metadata" (dict "root" . "suffix" "-tls") }}
spec:
  secretName: {{ $name }}-tls
  commonName: {{ $name }}-nodes
  dnsNames: {{- uniq $names | toYaml | nindent 4 }}
  ipAddresses: {{ uniq $addresses | toJson }}
  uris: {{- toYaml $members | nindent 4 }}
  usages: [digital signature, server auth, client auth]
  duration: {{ .Values.tls.certManager.duration }}
  privateKey: {algorithm: ECDSA, size: 256, rotationPolicy: Always}
  issuerRef: {{ toJson $issuer }}
{{- $clients := dict "-root" "root" }}
{{- range (include "coordinator.plan" . | fromYaml).credentials }}{{ $_ := set $clients (print "-issued-" .name) .name }}{{ end }}
{{- range $suffix, $client := $clients }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
{{ include "coordinator.metadata" (dict "root" $ "suffix" $suffix) }}
spec:
  secretName: {{ $name }}{{ $suffix }}
  commonName: {{ quote $client }}
  usages: [digital signature, client auth]
  duration: {{ $.Values.tls.certManager.duration }}
  privateKey: {algorithm: ECDSA, size: 256, rotationPolicy: Always}
  issuerRef: {{ toJson $issuer }}
{{- end }}
{{- if not .Values.tls.certManager.issuerRef }}
---
apiVersion: cert-manager.io/v1
kind: Issuer
{{ include "coordinator.metadata" (dict "root" . "suffix" "-self-signed") }}
spec:
  selfSigned: {}
---
apiVersion: cert-manager.io/v1
kind: Certificate
{{ include "coordinator.metadata" (dict "root" . "suffix" "-ca") }}
spec:
  secretName: {{ $name }}-ca
  commonName: {{ $name }} authority
  isCA: true
  duration: 87600h
  # Never rotate the CA's key, because that would make all certificates invalid at once.
  privateKey: {algorithm: ECDSA, size: 256, rotationPolicy: Never}
  issuerRef: {name: {{ $name }}-self-signed}
---
apiVersion: cert-manager.io/v1
kind: Issuer
{{ include "coordinator.metadata" (dict "root" . "suffix" "-ca") }}
spec:
  ca: {secretName: {{ $name }}-ca}
{{- end }}
{{- end }}

{{/* Describes where the nodes' certificates come from. In the names of files, POD stands for the name of a pod. */}}
{{- define "coordinator.tls" -}}
{{- $name := include "coordinator.name" . -}}
{{- $tls := .Values.tls -}}
{{- if and $tls.existingSecret $tls.certManager.enabled }}
{{- fail "Set only one of tls.existingSecret and tls.certManager.enabled." }}
{{- else if and $tls.existingSecret $tls.extraHosts }}
{{- fail "tls.extraHosts can't add hosts to the certificates of tls.existingSecret." }}
{{- else if and (eq $tls.existingSecretLayout "shared") (not $tls.existingSecret) }}
{{- fail "tls.existingSecretLayout needs tls.existingSecret." }}
{{- else if $tls.existingSecret }}
source: existingSecret
secret: {{ quote $tls.existingSecret }}
{{- else if $tls.certManager.enabled }}
source: certManager
secret: {{ $name }}-tls
{{- else }}
source: chart
secret: {{ $name }}-certificates
{{- end }}
{{- if or $tls.certManager.enabled (and $tls.existingSecret (eq $tls.existingSecretLayout "shared")) }}
files: {cacert: ca.crt, cert: tls.crt, key: tls.key}
{{- else }}
files: {cacert: ca.pem, cert: node-POD.pem, key: node-POD.key}
{{- end }}
{{- end -}}

{{/* Maps each of the five possible pods to the hosts by which clients reach it. */}}
{{- define "coordinator.hosts" -}}
{{- $name := include "coordinator.name" . -}}
{{- range $number := until 5 }}
{{- $hosts := list }}
{{- range list (printf "%s-%d.%s-nodes" $name $number $name) $name (print $name "-nodes") }}
{{- $long := print . "." $.Release.Namespace }}
{{- $hosts = concat $hosts (list . $long (print $long ".svc") (print $long ".svc." $.Values.clusterDomain)) }}
{{- end }}
{{ $name }}-{{ $number }}: {{ concat $hosts (list "localhost" "127.0.0.1" "::1") $.Values.tls.extraHosts | uniq | toJson }}
{{- end }}
{{- end -}}

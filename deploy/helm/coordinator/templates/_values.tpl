{{/*
Every template begins with this. It removes nulls from the values, and takes what is then missing from files/cleared.yaml.
That also covers `helm upgrade --reuse-values`, which leaves out the values that the earlier chart did not have.
*/}}
{{- define "coordinator.completeValues" -}}
{{- include "coordinator.complete" (list .Values (.Files.Get "files/cleared.yaml" | fromYaml)) -}}
{{- end -}}

{{- define "coordinator.complete" -}}
{{- $values := first . -}}
{{- $cleared := last . -}}
{{- range $key, $value := $values -}}
{{- if kindIs "invalid" $value }}{{ $_ := unset $values $key }}
{{- else if kindIs "map" $value }}{{ include "coordinator.complete" (list $value (get $cleared $key | default dict)) }}
{{- end -}}
{{- end -}}
{{- range $key, $value := $cleared -}}
{{- if not (hasKey $values $key) }}{{ $_ := set $values $key $value }}{{ end -}}
{{- end -}}
{{- end -}}

{{/* Renders a value as text. Helm reads the numbers of a file as floats, and would print large ones as 1e+06. */}}
{{- define "coordinator.text" -}}
{{- if kindIs "float64" . }}{{ printf "%.0f" . }}
{{- else if kindIs "slice" . }}{{ join "," . }}
{{- else }}{{ . }}
{{- end -}}
{{- end -}}

{{/*
Returns the quota in bytes. A node needs 256 MiB and twice its state, and verifying a backup needs another 64 MiB and
twice the state. The default is at most an eighth of the memory, which leaves room for connections and watches.
*/}}
{{- define "coordinator.quota" -}}
{{- $mib := 1048576 -}}
{{- $limit := (.Values.resources.limits).memory | required "Set resources.limits.memory, from which the quota is derived." | include "coordinator.text" -}}
{{- $units := dict "" 1 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "Ki" 1024 "Mi" $mib "Gi" (mul 1024 $mib) "Ti" (mul $mib $mib) -}}
{{- $number := regexFind "^[0-9.]+" $limit -}}
{{- $memory := mulf $number (get $units (trimPrefix $number $limit)) | int64 -}}
{{- if lt $memory (mul 512 $mib) -}}
{{- fail (printf "resources.limits.memory is %s, but a node needs at least 512Mi." $limit) -}}
{{- end -}}
{{- $most := div (sub $memory (mul 320 $mib)) 4 -}}
{{- $quota := dig "limits" "state_size_bytes_max" (min $most (div $memory 8)) .Values.settings | int64 -}}
{{- if gt $quota $most -}}
{{- $needed := divf (mulf 4 $quota) $mib | ceil | add 320 -}}
{{- fail (printf "settings.limits.state_size_bytes_max needs a resources.limits.memory of at least %dMi, but that is %s." $needed $limit) -}}
{{- end -}}
{{- $quota -}}
{{- end -}}

{{/* Renders the environment variables that are the same for all nodes. */}}
{{- define "coordinator.settings" -}}
{{- $everywhere := ternary "[::]" "0.0.0.0" .Values.ipv6 -}}
{{- $authority := print "/etc/coordinator/" (include "coordinator.tls" . | fromYaml).files.cacert -}}
{{- $all := omit .Values.settings "limits" "timing" -}}
{{- $quota := include "coordinator.quota" . -}}
{{- /* These two limits are 256 MiB by default, and a node warns if they exceed the quota. */ -}}
{{- if lt (int64 $quota) 268435456 -}}
{{- range list "history" "archive" }}{{ $_ := set $all (printf "limits_%s_size_bytes_max" .) $quota }}{{ end -}}
{{- end -}}
{{- range $table, $entries := pick .Values.settings "limits" "timing" -}}
{{- range $name, $value := $entries }}{{ $_ := set $all (print $table "_" $name) $value }}{{ end -}}
{{- end -}}
{{- range $name, $gateway := .Values.gateways -}}
{{- if $gateway.enabled }}{{ $_ := set $all (print $name "_address") (print $everywhere ":" $gateway.port) }}{{ end -}}
{{- end -}}
{{- if .Values.gateways.dns.enabled }}{{ $_ := set $all "dns_allow_remote" true }}{{ end -}}
COORDINATOR_AUTH_FROM_START: "true"
COORDINATOR_DATA_DIR: /var/lib/coordinator/data
COORDINATOR_BACKUP_DIR: /var/backups/coordinator
COORDINATOR_CLIENT_ADDRESS: "{{ $everywhere }}:2379"
COORDINATOR_PEER_ADDRESS: "{{ $everywhere }}:2380"
# This address serves only metrics and health, without TLS.
COORDINATOR_HTTP_ADDRESS: "{{ $everywhere }}:2381"
COORDINATOR_TLS_CLIENT_CA_FILE: {{ $authority }}
COORDINATOR_PEER_TLS_CA_FILE: {{ $authority }}
# The memory limit must be at least 320 MiB plus four times this quota.
COORDINATOR_LIMITS_STATE_SIZE_BYTES_MAX: {{ quote $quota }}
{{- range $name, $value := omit $all "limits_state_size_bytes_max" }}
COORDINATOR_{{ upper $name }}: {{ include "coordinator.text" $value | quote }}
{{- end }}
{{- end -}}

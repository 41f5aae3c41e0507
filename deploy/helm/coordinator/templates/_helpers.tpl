{{- define "coordinator.name" -}}
{{- $chart := .Values.nameOverride | default "coordinator" -}}
{{- $ofRelease := ternary .Release.Name (print .Release.Name "-" $chart) (contains $chart .Release.Name) -}}
{{- $name := .Values.fullnameOverride | default $ofRelease -}}
{{- if not (regexMatch "^[a-z]([-a-z0-9]{0,48}[a-z0-9])?$" $name) -}}
{{- fail (printf "The name %q must begin with a letter, and have at most 50 lowercase letters, digits and hyphens. Set fullnameOverride." $name) -}}
{{- end -}}
{{- $name -}}
{{- end -}}

{{/* A selector can never change. This label has the full name, so it also separates two releases in a namespace. */}}
{{- define "coordinator.selector" -}}
app.kubernetes.io/name: {{ include "coordinator.name" . | toYaml }}
{{- end -}}

{{/* Renders an object's metadata. It takes the `root` context, and optionally `suffix`, `namespace` and `labels`. */}}
{{- define "coordinator.metadata" -}}
{{- $name := include "coordinator.name" .root -}}
{{- $own := dict "app.kubernetes.io/name" $name "app.kubernetes.io/instance" .root.Release.Name -}}
metadata:
  name: {{ print $name (.suffix | default "") | toYaml }}
  namespace: {{ .namespace | default .root.Release.Namespace | toYaml }}
  labels: {{- merge (dict) (.labels | default dict) $own .root.Values.commonLabels | toYaml | nindent 4 }}
{{- end -}}

{{/* Renders those entries of a dictionary that are not empty, as fields of a pod. */}}
{{- define "coordinator.podFields" -}}
{{- range $key, $value := . -}}
{{- if $value }}{{ dict $key $value | toYaml | nindent 6 }}{{ end -}}
{{- end -}}
{{- end -}}

{{- define "coordinator.image" -}}
{{- $image := .Values.image -}}
{{- $repository := required "Set image.repository to your image, which deploy/Containerfile builds." $image.repository -}}
{{- if and .Values.global.imageRegistry (not (regexMatch "^(localhost|[^/]*[.:][^/]*)/" $repository)) -}}
{{- $repository = print (trimSuffix "/" .Values.global.imageRegistry) "/" $repository -}}
{{- end -}}
{{- $tag := include "coordinator.text" $image.tag | default .Chart.AppVersion -}}
image: {{ print $repository (empty $image.digest | ternary (print ":" $tag) (print "@" $image.digest)) | toYaml }}
{{- with $image.pullPolicy }}
imagePullPolicy: {{ . }}
{{- end -}}
{{- end -}}

{{- define "coordinator.pullSecrets" -}}
{{- $all := list -}}
{{- /* A parent chart may give this global value another form for its own use. */ -}}
{{- $global := .Values.global.imagePullSecrets -}}
{{- range concat .Values.imagePullSecrets (kindIs "slice" $global | ternary $global list) -}}
{{- $all = append $all (kindIs "string" . | ternary (dict "name" .) .) -}}
{{- end -}}
{{- include "coordinator.podFields" (dict "imagePullSecrets" (uniq $all)) -}}
{{- end -}}

{{- define "coordinator.podSecurityContext" -}}
{{- $context := .Values.podSecurityContext -}}
{{- $openshift := toString .Values.openshift -}}
{{- if or (eq $openshift "true") (and (eq $openshift "auto") (.Capabilities.APIVersions.Has "security.openshift.io/v1")) -}}
{{- $context = omit $context "runAsUser" "runAsGroup" "fsGroup" -}}
{{- end -}}
{{- toYaml $context -}}
{{- end -}}

{{/* Lists the ports for clients, including those of the enabled gateways. */}}
{{- define "coordinator.clientPorts" -}}
{{- $used := dict "2379" "clients" "2380" "peers" "2381" "monitoring" -}}
- {name: client, port: 2379, protocol: TCP}
{{- range $name, $gateway := .Values.gateways }}
{{- if $gateway.enabled }}
{{- with get $used (toString $gateway.port) }}
{{- fail (printf "gateways.%s.port is already the port for %s." $name .) }}
{{- end }}
{{- $_ := set $used (toString $gateway.port) $name }}
- {name: {{ $name }}, port: {{ $gateway.port }}, protocol: TCP}
{{- if eq $name "dns" }}
- {name: dns-udp, port: {{ $gateway.port }}, protocol: UDP}
{{- end }}
{{- end }}
{{- end }}
{{- end -}}

{{- include "coordinator.completeValues" . -}}
{{- /* A Deployment runs files/users.py. A hook can't: before the installation there are no nodes, and a hook after it would
wait for applications of the same release, which wait for their Secrets. */}}
{{- define "coordinator.usersScript" -}}
trap exit TERM
rm -f applied
python3 -u users.py "$1" & wait $!
{{- end }}
{{- $plan := include "coordinator.plan" . | fromYaml }}
{{- if $plan.credentials }}
{{- $name := print $plan.name "-users" }}
{{- $read := list $plan.secret $plan.admin }}
{{- $filled := dict .Release.Namespace list }}
{{- range $plan.credentials }}
{{- $_ := set $filled .namespace (append (get $filled .namespace | default list) .secret) }}
{{- if eq $plan.source "certManager" }}{{ $read = append $read (print $plan.name "-issued-" .name) }}{{ end }}
---
# This Secret is filled by the Deployment {{ $name }}, which therefore needs no right to create Secrets.
apiVersion: v1
kind: Secret
{{ include "coordinator.metadata" (dict "root" $ "suffix" (trimPrefix $plan.name .secret) "namespace" .namespace) }}
{{- end }}
{{- range $namespace, $secrets := $filled }}
{{- /* Releases of the same name in two namespaces may serve the same third one. */}}
{{- $suffix := print "-users." $.Release.Namespace }}
{{- $metadata := include "coordinator.metadata" (dict "root" $ "suffix" $suffix "namespace" $namespace) }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
{{ $metadata }}
rules:
  {{- if $secrets }}
  - {apiGroups: [""], resources: [secrets], verbs: [get, update], resourceNames: {{ toJson $secrets }}}
  {{- end }}
  {{- if eq $namespace $.Release.Namespace }}
  - {apiGroups: [""], resources: [secrets], verbs: [get], resourceNames: {{ uniq $read | toJson }}}
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
{{ $metadata }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $plan.name }}{{ $suffix }}}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}, namespace: {{ quote $.Release.Namespace }}}
{{- end }}
---
apiVersion: v1
kind: ServiceAccount
{{ include "coordinator.metadata" (dict "root" . "suffix" "-users") }}
---
apiVersion: apps/v1
kind: Deployment
{{ include "coordinator.metadata" (dict "root" . "suffix" "-users") }}
spec:
  # The pod starts again after a pause, because a restored backup may have other users.
  replicas: {{ ternary 0 1 .Values.paused }}
  # Two pods with different grants would undo each other's work.
  strategy: {type: Recreate}
  selector:
    matchLabels: {app.kubernetes.io/name: {{ $name }}}
  template:
    {{- $script := include "coordinator.usersScript" . }}
    {{- include "coordinator.programPod" (dict "root" . "program" "users" "plan" $plan "restartPolicy" "Always" "script" $script) }}
          startupProbe:
            exec: {command: [test, -e, /tmp/applied]}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 300
{{- end }}

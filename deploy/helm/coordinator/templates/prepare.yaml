{{- include "coordinator.completeValues" . -}}
{{- /* A Job runs files/prepare.py. Templates can't do its work: they can't put a member's URI into a certificate,
and a rollback does not render them. */}}
{{- define "coordinator.prepareRights" -}}
{{ include "coordinator.metadata" (dict "root" . "suffix" "-prepare") }}
  annotations:
    helm.sh/hook: pre-install,pre-upgrade,pre-rollback
    helm.sh/hook-weight: "-1"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded,hook-failed
{{- end }}
{{- $name := include "coordinator.name" . }}
{{- $hosts := include "coordinator.hosts" . | fromYaml }}
{{- $overrides := dict }}
{{- range .Values.extraEnv }}
{{- if and .value (hasPrefix "COORDINATOR_" .name) }}{{ $_ := set $overrides .name (toString .value) }}{{ end }}
{{- end }}
{{- $plan := include "coordinator.plan" . | fromYaml }}
{{- $_ := set $plan "nodes" .Values.replicaCount }}
{{- $_ := set $plan "hosts" $hosts }}
{{- $_ := set $plan "settings" (include "coordinator.settings" . | fromYaml) }}
{{- $_ := set $plan "overrides" $overrides }}
{{- $_ := set $plan "checksum" (include "coordinator.podChecksum" .) }}
{{- $_ := set $plan "rolling" (eq .Values.updateStrategy.type "RollingUpdate") }}
{{- $script := `exec python3 -u prepare.py "$1"` }}
{{- $pod := include "coordinator.programPod" (dict "root" . "program" "prepare" "plan" $plan "restartPolicy" "Never" "script" $script) }}
apiVersion: v1
kind: ServiceAccount
{{ include "coordinator.prepareRights" . }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
{{ include "coordinator.prepareRights" . }}
rules:
  - {apiGroups: [""], resources: [persistentvolumeclaims], verbs: [get]}
  - {apiGroups: [""], resources: [configmaps], verbs: [create]}
  - {apiGroups: [""], resources: [configmaps], verbs: [get, update], resourceNames: [{{ $name }}-members]}
  - {apiGroups: [""], resources: [pods], verbs: [get], resourceNames: {{ keys $hosts | sortAlpha | toJson }}}
  - {apiGroups: [apps], resources: [statefulsets], verbs: [get], resourceNames: [{{ quote $name }}]}
  - {apiGroups: [apps], resources: [deployments], verbs: [get], resourceNames: [{{ $name }}-users]}
  - {apiGroups: [""], resources: [secrets], verbs: [get], resourceNames: [{{ quote $plan.secret }}, {{ $plan.admin }}]}
  {{- if eq $plan.source "chart" }}
  - {apiGroups: [""], resources: [secrets], verbs: [create]}
  - {apiGroups: [""], resources: [secrets], verbs: [update], resourceNames: [{{ $plan.secret }}, {{ $plan.admin }}]}
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
{{ include "coordinator.prepareRights" . }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}-prepare}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}-prepare, namespace: {{ quote .Release.Namespace }}}
---
apiVersion: batch/v1
kind: Job
{{- /* A Job can't be changed, so `kubectl apply` needs a new name for other values. A name has at most 63 characters. */}}
{{ include "coordinator.metadata" (dict "root" . "suffix" (print "-prepare-" (sha256sum $pod | trunc 4))) }}
  annotations:
    helm.sh/hook: pre-install,pre-upgrade,pre-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: 0
  # Keep a failed Job for a day, so that its log can be read.
  ttlSecondsAfterFinished: 86400
  template: {{- $pod }}

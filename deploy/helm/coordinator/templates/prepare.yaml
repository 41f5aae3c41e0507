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
{{- $plan := include "coordinator.tls" . | fromYaml }}
{{- $_ := merge $plan (dict "name" $name "namespace" .Release.Namespace "nodes" .Values.replicaCount "hosts" $hosts) }}
{{- $_ := set $plan "settings" (include "coordinator.settings" . | fromYaml) }}
{{- $_ := set $plan "endpoint" (printf "%s.%s.svc:2379" $name .Release.Namespace) }}
{{- $_ := set $plan "account_folder" "/var/run/secrets/kubernetes.io/serviceaccount" }}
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
  - {apiGroups: [""], resources: [secrets], verbs: [get], resourceNames: [{{ quote $plan.secret }}]}
  {{- if eq $plan.source "chart" }}
  - {apiGroups: [""], resources: [secrets], verbs: [create]}
  - {apiGroups: [""], resources: [secrets], verbs: [get], resourceNames: [{{ $name }}-admin]}
  - {apiGroups: [apps], resources: [statefulsets], verbs: [get], resourceNames: [{{ quote $name }}]}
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
{{ include "coordinator.metadata" (dict "root" . "suffix" "-prepare") }}
  annotations:
    helm.sh/hook: pre-install,pre-upgrade,pre-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: 0
  # Keep a failed Job for a day, so that its log can be read.
  ttlSecondsAfterFinished: 86400
  template:
    metadata:
      {{- $label := dict "app.kubernetes.io/name" (print $name "-prepare") }}
      labels: {{- merge $label .Values.prepareJob.podLabels .Values.commonLabels | toYaml | nindent 8 }}
      annotations: {{- toYaml .Values.prepareJob.podAnnotations | nindent 8 }}
    spec:
      restartPolicy: Never
      serviceAccountName: {{ $name }}-prepare
      enableServiceLinks: false
      securityContext: {{- include "coordinator.podSecurityContext" . | nindent 8 }}
      {{- include "coordinator.podFields" (pick .Values "imagePullSecrets" "priorityClassName" "nodeSelector" "tolerations") }}
      {{- include "coordinator.podFields" (dict "affinity" (pick .Values.affinity "nodeAffinity")) }}
      containers:
        - name: prepare
          {{- include "coordinator.image" . | nindent 10 }}
          command:
            - python3
            - -P
            - -c
            - | {{- .Files.Get "files/prepare.py" | nindent 14 }}
          args: [{{ toJson $plan | quote }}]
          workingDir: /tmp
          terminationMessagePolicy: FallbackToLogsOnError
          resources: {{- toYaml .Values.prepareJob.resources | nindent 12 }}
          securityContext: {{- toYaml .Values.containerSecurityContext | nindent 12 }}
          volumeMounts:
            - {name: keys, mountPath: /tmp}
      volumes:
        - {name: keys, emptyDir: {medium: Memory}}

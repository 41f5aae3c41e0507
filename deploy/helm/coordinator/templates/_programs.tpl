{{/* Renders the fields of files/plan.py. */}}
{{- define "coordinator.plan" -}}
{{- $name := include "coordinator.name" . -}}
{{- $grants := dict -}}
{{- $credentials := list -}}
{{- range $user, $entry := .Values.users -}}
{{- if regexMatch (printf "^(root|%s-([0-4]|nodes|ingress))$" $name) $user -}}
{{- fail (printf "users.%s is refused: the certificate of the administrator, a node or the Ingress has this name." $user) -}}
{{- end -}}
{{- $_ := set $grants $user ($entry.grants | default list) -}}
{{- range $entry.namespaces | default (list $.Release.Namespace) | uniq -}}
{{- $credentials = append $credentials (dict "name" $user "namespace" . "secret" (print $name "-user-" $user)) -}}
{{- end -}}
{{- end -}}
{{- if and .Values.ingress.enabled (not .Values.tls.existingSecret) -}}
{{- $ingress := print $name "-ingress" -}}
{{- $credentials = append $credentials (dict "name" $ingress "namespace" .Release.Namespace "secret" $ingress) -}}
{{- end -}}
{{ include "coordinator.tls" . }}
name: {{ quote $name }}
namespace: {{ quote .Release.Namespace }}
admin: {{ $name }}-{{ ternary "root" "admin" .Values.tls.certManager.enabled }}
grants: {{ toJson $grants }}
credentials: {{ toJson $credentials }}
endpoint: {{ $name }}.{{ .Release.Namespace }}.svc:2379
account_folder: /var/run/secrets/kubernetes.io/serviceaccount
{{- end -}}

{{/*
Renders the template of a pod that has the programs in files/. It takes the `root` context, the `program`'s name, its
`plan`, a `restartPolicy`, and the `script` that starts it. The programs come with the chart, so that they also work with
the image of the previous release. The container comes last, so that the caller can add fields to it.
*/}}
{{- define "coordinator.programPod" -}}
{{- $values := .root.Values -}}
{{- $name := print (include "coordinator.name" .root) "-" .program }}
    metadata:
      labels: {{- merge (dict "app.kubernetes.io/name" $name) $values.prepareJob.podLabels $values.commonLabels | toYaml | nindent 8 }}
      {{- include "coordinator.podFields" (dict "annotations" $values.prepareJob.podAnnotations) }}
    spec:
      restartPolicy: {{ .restartPolicy }}
      serviceAccountName: {{ $name }}
      enableServiceLinks: false
      securityContext: {{- include "coordinator.podSecurityContext" .root | nindent 8 }}
      {{- include "coordinator.pullSecrets" .root }}
      {{- include "coordinator.podFields" (pick $values "priorityClassName" "nodeSelector" "tolerations") }}
      {{- include "coordinator.podFields" (dict "affinity" (pick $values.affinity "nodeAffinity")) }}
      volumes:
        - {name: keys, emptyDir: {medium: Memory}}
      containers:
        - name: {{ .program }}
          {{- include "coordinator.image" .root | nindent 10 }}
          command:
            - sh
            - -ec
            - |
              umask 077
              {{- range list "kubernetes_api" "plan" "certificates" "users" .program | uniq }}
              cat >{{ . }}.py <<'END'
              {{- $.root.Files.Get (printf "files/%s.py" .) | trim | nindent 14 }}
              END
              {{- end }}
              {{- .script | nindent 14 }}
            - sh
          {{- /* Kubernetes would expand a dollar sign. */}}
          args: [{{ toJson .plan | replace "$" "\\u0024" | quote }}]
          workingDir: /tmp
          terminationMessagePolicy: FallbackToLogsOnError
          resources: {{- toYaml $values.prepareJob.resources | nindent 12 }}
          securityContext: {{- toYaml $values.containerSecurityContext | nindent 12 }}
          volumeMounts:
            - {name: keys, mountPath: /tmp}
{{- end -}}

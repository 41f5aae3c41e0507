{{- include "coordinator.completeValues" . -}}
{{- $name := include "coordinator.name" . }}
{{- $selector := include "coordinator.selector" . }}
apiVersion: apps/v1
kind: StatefulSet
{{ include "coordinator.metadata" (dict "root" .) }}
spec:
  serviceName: {{ $name }}-nodes
  # This number must agree with COORDINATOR_CLUSTER. Changing it does not add or remove members of the cluster.
  replicas: {{ .Values.replicaCount }}
  # Start all pods at once. Otherwise the second pod would wait for the first, which can't be ready without a majority.
  podManagementPolicy: Parallel
  {{- if and .Values.dnsCacheSeconds (gt (int .Values.replicaCount) 1) (not .Values.paused) }}
  # An update waits after each pod, until its old address has expired from DNS caches.
  minReadySeconds: {{ .Values.dnsCacheSeconds }}
  {{- end }}
  updateStrategy:
    type: {{ .Values.updateStrategy.type }}
    rollingUpdate: {{ eq .Values.updateStrategy.type "OnDelete" | ternary "null" "{partition: 0}" }}
  selector:
    matchLabels: { {{- $selector -}} }
  template:
    metadata:
      labels: {{- merge (fromYaml $selector) .Values.podLabels .Values.commonLabels | toYaml | nindent 8 }}
      {{- $checksum := dict "checksum/pod" (include "coordinator.podChecksum" .) }}
      annotations: {{- merge $checksum .Values.podAnnotations | toYaml | nindent 8 }}
    spec: {{- include "coordinator.podSpec" . }}
  volumeClaimTemplates:
    {{- range list "data" "backups" }}
    {{- $volume := get $.Values.storage . }}
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata: {name: {{ . }}}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: {{ toYaml $volume.size }}}}
        {{- with $volume.storageClass }}
        storageClassName: {{ eq . "-" | ternary "" . | quote }}
        {{- end }}
    {{- end }}

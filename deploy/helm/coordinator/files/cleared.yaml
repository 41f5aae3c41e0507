# Generated from values.yaml by `make manifests`.
affinity: {}
agent:
  certificatePath: /etc/coordinator/agent
  createNamespace: false
  enabled: false
  extraArgs: []
  namespace: ''
  nodeSelector: {}
  resources: {}
  tolerations: []
clusterDomain: cluster.local
commonLabels: {}
containerSecurityContext: {}
dnsCacheSeconds: 30
extraEnv: []
extraObjects: []
extraVolumeMounts: []
extraVolumes: []
fullnameOverride: ''
gateways:
  consul: {enabled: false, port: 8500}
  dns: {enabled: false, port: 8600}
  eureka: {enabled: false, port: 8761}
  redis: {enabled: false, port: 6379}
  zookeeper: {enabled: false, port: 2181}
global:
  imagePullSecrets: []
  imageRegistry: ''
image: {digest: '', pullPolicy: '', repository: '', tag: ''}
imagePullSecrets: []
ingress:
  annotations: {}
  className: ''
  enabled: false
  hosts: []
  tls: []
ipv6: false
nameOverride: ''
networkPolicy:
  clients: []
  enabled: false
  monitoring: []
nodeSelector: {}
openshift: auto
paused: false
podAnnotations: {}
podDisruptionBudget: {enabled: false}
podLabels: {}
podMonitor:
  enabled: false
  interval: 15s
  labels: {}
podSecurityContext: {}
prepareJob:
  podAnnotations: {}
  podLabels: {}
  resources: {}
priorityClassName: ''
prometheusRule:
  enabled: false
  labels: {}
replicaCount: 3
resources: {}
service:
  annotations: {}
  loadBalancerSourceRanges: []
  type: ClusterIP
serviceAccountName: ''
settings: {}
spread: {machines: DoNotSchedule, zones: ScheduleAnyway}
storage:
  backups: {size: 10Gi, storageClass: ''}
  data: {size: 5Gi, storageClass: ''}
tls:
  certManager:
    duration: 2160h
    enabled: false
    issuerRef: {}
  existingSecret: ''
  existingSecretLayout: perNode
  extraHosts: []
tolerations: []
topologySpreadConstraints: []
updateStrategy: {type: RollingUpdate}
users: {}

# docs/operate/kubernetes.md explains how to install and operate the cluster.
# A null clears a value. A value that can't be empty, such as a port, then has its default.

image:
  # This value is required. Build the image from deploy/Containerfile, and push it to your registry.
  repository: ""
  # The default tag is the chart's appVersion. A digest takes precedence over the tag.
  tag: ""
  digest: ""
  pullPolicy: ""
# Each entry has the form {name: SECRET}.
imagePullSecrets: []
global:
  # This is put before an image.repository that names no registry.
  imageRegistry: ""
  # These are added to imagePullSecrets. An entry may also be just a name.
  imagePullSecrets: []

# Objects are named after the release, with "-coordinator" appended unless the release name contains "coordinator".
# nameOverride replaces that word, and fullnameOverride the whole name. Don't change them after the installation, because
# a new name creates a new cluster.
nameOverride: ""
fullnameOverride: ""
commonLabels: {}

# A cluster has 3 or 5 nodes, or 1 for development. To change the number later, follow "Grow or shrink" in the manual.
replicaCount: 3
# Paused pods keep their volumes, but run no nodes. See "Restore a backup" in the manual.
paused: false
# With OnDelete, an update replaces only the pods that you delete. See "Repair a pod" in the manual.
updateStrategy: {type: RollingUpdate}

# Each user gets the Secret NAME-user-USER, with ca.crt, tls.crt and tls.key. A grant has the arguments of
# `coordctl role grant`. The Secret is in each of `namespaces`, or else in the release's namespace. For example:
#   shop: {grants: [--run shop, read /shared/ --prefix], namespaces: [shop]}
# The chart has no ClusterRole. In each of these namespaces, it adds a Role to read and update only these Secrets.
users: {}
# These objects, such as an application, are installed with the release. Their strings may contain templates.
# An entry may also be one string of YAML.
extraObjects: []

# The data quota is derived from the memory limit, which must be at least 512Mi. Kubernetes also uses the limit as the
# memory request. Set no CPU limit, because a throttled leader misses heartbeats.
resources:
  requests: {cpu: 500m}
  limits: {memory: 2Gi}

# To change a size later, follow "Enlarge a volume" in the manual. The class can't be changed. An empty storageClass
# selects the default class, and "-" selects volumes that have no class.
storage:
  data: {size: 5Gi, storageClass: ""}
  backups: {size: 10Gi, storageClass: ""}

# These are the settings of docs/reference/settings.md, nested as in a node's file, such as
# {log_level: debug, limits: {watches_max: 500000}}. The chart itself sets names, addresses, folders and TLS files.
# With tls_client_cert_optional: true, clients may log in with a password or a token instead of a certificate.
settings:
  # Keep the old data format after an upgrade, so that you can roll back until you run `coordctl upgrade finalize`.
  hold_format: true
  log_format: json

# By default, the installation creates a CA and all certificates.
tls:
  # The nodes' certificates also get these DNS names and IP addresses, such as a load balancer's address.
  extraHosts: []
  existingSecret: ""
  # With perNode, the existing Secret has ca.pem, and node-POD.pem and node-POD.key for each pod. With shared, it has
  # ca.crt, tls.crt and tls.key.
  existingSecretLayout: perNode
  certManager:
    enabled: false
    # An example is {name: mine, kind: Issuer}. If this value is empty, the chart creates a CA for this cluster.
    issuerRef: {}
    duration: 2160h

clusterDomain: cluster.local
# After a pod has started, no other node stops for this many seconds, so that its old address can expire from DNS caches.
dnsCacheSeconds: 30
# If this is true, the nodes listen at [::] instead of 0.0.0.0.
ipv6: false

# This Service has the client port and the ports of all gateways but DNS.
service:
  type: ClusterIP
  annotations: {}
  loadBalancerSourceRanges: []

# This publishes the dashboard and the HTTP API. `hosts` has host names, and `tls` the form of an Ingress's `tls`.
ingress:
  enabled: false
  className: ""
  hosts: []
  tls: []
  annotations: {}

# The APIs of etcd and Eureka are always served on the client port. All gateways but DNS use that port's TLS settings.
gateways:
  consul: {enabled: false, port: 8500}
  zookeeper: {enabled: false, port: 2181}
  eureka: {enabled: false, port: 8761}
  redis: {enabled: false, port: 6379}
  # The DNS gateway has neither encryption nor authentication, and shows the services that the user `dns` may discover.
  # It gets its own internal Service, NAME-dns. To change its port with Helm 3, first disable the gateway in a separate
  # upgrade.
  dns: {enabled: false, port: 8600}

# With DoNotSchedule, a pod waits rather than make the spread uneven. ScheduleAnyway only prefers an even spread.
spread:
  machines: DoNotSchedule
  zones: ScheduleAnyway
# If you set constraints here, `spread` is ignored.
topologySpreadConstraints: []
nodeSelector: {}
tolerations: []
affinity: {}
priorityClassName: ""
podDisruptionBudget: {enabled: true}

podLabels: {}
podAnnotations: {}
serviceAccountName: ""
extraEnv: []
extraVolumes: []
extraVolumeMounts: []

# Whether the chart runs on OpenShift: true, false or auto. OpenShift assigns user and group ids itself, so the chart
# leaves out runAsUser, runAsGroup and fsGroup there.
openshift: auto
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
  # Without this policy, each start makes data and backups readable for the group.
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
containerSecurityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}

# This Job runs before each installation, upgrade and rollback. It must reach the API server of Kubernetes.
# These values also apply to the pods that renew certificates and set up `users`.
prepareJob:
  podLabels: {}
  podAnnotations: {}
  resources:
    requests: {cpu: 10m, memory: 128Mi}
    limits: {memory: 256Mi}

# The policy lets only the nodes reach the peer port. `clients` and `monitoring` have the form of a NetworkPolicy's
# `from`, and an empty list admits everybody. Agents connect from the machines' addresses, so they need an ipBlock.
networkPolicy:
  enabled: false
  clients: []
  monitoring: []

# podMonitor and prometheusRule need the Prometheus Operator. The alert rules cover all clusters that a Prometheus
# scrapes, so enable them in only one release.
podMonitor: {enabled: false, interval: 15s, labels: {}}
prometheusRule: {enabled: false, labels: {}}

# This runs an agent for Consul's clients on each machine, and needs gateways.consul. See docs/clients/consul-agent.md.
agent:
  enabled: false
  # The namespace needs the Pod Security level `privileged`, and the image's pull secrets. The default is NAME-agent.
  namespace: ""
  createNamespace: true
  # On each machine, this folder must have ca.pem, agent.pem and agent.key, readable for the user 10001.
  certificatePath: /etc/coordinator/agent
  extraArgs: []
  nodeSelector: {}
  tolerations:
    - operator: Exists
  resources:
    requests: {cpu: 10m, memory: 64Mi}

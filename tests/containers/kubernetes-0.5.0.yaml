# Three nodes with mutual TLS and authentication, for any namespace. They need the secret coordinator-certificates, and
# your image in place of registry.example/coordinator. See docs/operate/containers.md.
apiVersion: v1
kind: ConfigMap
metadata:
  name: coordinator
  labels: {app.kubernetes.io/name: coordinator}
# Settings of all nodes. A node reads them when its container starts.
data:
  COORDINATOR_AUTH_FROM_START: "true"
  # A new image can be undone until `coordctl upgrade finalize`.
  COORDINATOR_HOLD_FORMAT: "true"
  COORDINATOR_DATA_DIR: /var/lib/coordinator/data
  COORDINATOR_BACKUP_DIR: /var/backups/coordinator
  COORDINATOR_CLIENT_ADDRESS: "0.0.0.0:2379"
  COORDINATOR_PEER_ADDRESS: "0.0.0.0:2380"
  # For the agents of kubernetes-agent.yaml:
  # COORDINATOR_CONSUL_ADDRESS: "0.0.0.0:8500"
  # Only metrics and health, without TLS.
  COORDINATOR_HTTP_ADDRESS: "0.0.0.0:2381"
  COORDINATOR_TLS_CLIENT_CA_FILE: /etc/coordinator/ca.pem
  COORDINATOR_PEER_TLS_CA_FILE: /etc/coordinator/ca.pem
  # 256 MiB. Raise it together with the memory and the volumes below.
  COORDINATOR_LIMITS_STATE_SIZE_BYTES_MAX: "268435456"
  COORDINATOR_LOG_FORMAT: json
---
# Gives each pod a name that stays when its address changes.
apiVersion: v1
kind: Service
metadata:
  name: coordinator-nodes
  labels: {app.kubernetes.io/name: coordinator}
spec:
  clusterIP: None
  # No node is ready until it has found the others.
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: coordinator}
  ports:
    - {name: client, port: 2379}
    - {name: peer, port: 2380}
    - {name: monitoring, port: 2381}
---
# One address for clients, with only the nodes that are ready.
apiVersion: v1
kind: Service
metadata:
  name: coordinator
  labels: {app.kubernetes.io/name: coordinator}
spec:
  selector: {app.kubernetes.io/name: coordinator}
  ports:
    - {name: client, port: 2379}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: coordinator
  labels: {app.kubernetes.io/name: coordinator}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: coordinator}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: coordinator
  labels: {app.kubernetes.io/name: coordinator}
spec:
  serviceName: coordinator-nodes
  # As in COORDINATOR_CLUSTER. Another number does not change the members.
  replicas: 3
  # A single node has no majority, so it would never be ready, and the second would never start.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app.kubernetes.io/name: coordinator}
  template:
    metadata:
      labels: {app.kubernetes.io/name: coordinator}
    spec:
      automountServiceAccountToken: false
      # The variables for the service `coordinator` would begin like those of settings.
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        # Otherwise each start makes data and backups readable for the group.
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: DoNotSchedule
          nodeTaintsPolicy: Honor
          labelSelector:
            matchLabels: {app.kubernetes.io/name: coordinator}
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app.kubernetes.io/name: coordinator}
      containers:
        - name: coordinator
          image: registry.example/coordinator
          args: [serve]
          envFrom:
            - configMapRef: {name: coordinator}
          env:
            - name: COORDINATOR_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - name: COORDINATOR_CLUSTER
              value: "coordinator-0=coordinator-0.coordinator-nodes.$(NAMESPACE).svc:2380,\
                coordinator-1=coordinator-1.coordinator-nodes.$(NAMESPACE).svc:2380,\
                coordinator-2=coordinator-2.coordinator-nodes.$(NAMESPACE).svc:2380"
            # A pod of another namespace may get the address of one of these.
            - {name: COORDINATOR_CLUSTER_TOKEN, value: $(NAMESPACE)}
            - {name: COORDINATOR_TLS_CERT_FILE, value: /etc/coordinator/node-$(COORDINATOR_NAME).pem}
            - {name: COORDINATOR_TLS_KEY_FILE, value: /etc/coordinator/node-$(COORDINATOR_NAME).key}
            - {name: COORDINATOR_PEER_TLS_CERT_FILE, value: $(COORDINATOR_TLS_CERT_FILE)}
            - {name: COORDINATOR_PEER_TLS_KEY_FILE, value: $(COORDINATOR_TLS_KEY_FILE)}
          ports:
            - {name: client, containerPort: 2379}
            - {name: peer, containerPort: 2380}
            - {name: monitoring, containerPort: 2381}
          # A node with much data takes a while to recover.
          startupProbe:
            httpGet: {path: /livez, port: monitoring}
            periodSeconds: 2
            failureThreshold: 300
          # It does not depend on the others: a restart would not bring back a majority.
          livenessProbe:
            httpGet: {path: /livez, port: monitoring}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: monitoring}
            # An update continues when the old address of a pod has left DNS caches, which is after 30 s by default.
            # Before Kubernetes 1.34, minReadySeconds has no effect with Parallel.
            initialDelaySeconds: 30
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 3
          # No limit of CPU time: a throttled leader misses heartbeats.
          resources:
            requests: {cpu: 500m, memory: 2Gi}
            limits: {memory: 2Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            # Without subPath, which would keep renewed certificates from the pod.
            - {name: certificates, mountPath: /etc/coordinator, readOnly: true}
            - {name: data, mountPath: /var/lib/coordinator}
            - {name: backups, mountPath: /var/backups/coordinator}
      volumes:
        - name: certificates
          # 0440: root owns the files, and fsGroup may read them.
          secret: {secretName: coordinator-certificates, defaultMode: 288}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: 5Gi}}
    - metadata: {name: backups}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: 10Gi}}

# Generated from deploy/helm/coordinator by `make manifests`.
# These are three nodes with mutual TLS and authentication, for any namespace. They need the Secret
# coordinator-certificates, and your image in place of registry.example/coordinator. See docs/operate/kubernetes.md.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: coordinator
  labels:
    app.kubernetes.io/name: coordinator
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: coordinator}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: coordinator
  labels:
    app.kubernetes.io/name: coordinator
# A node reads these settings when its container starts.
data:
  COORDINATOR_AUTH_FROM_START: "true"
  COORDINATOR_DATA_DIR: /var/lib/coordinator/data
  COORDINATOR_BACKUP_DIR: /var/backups/coordinator
  COORDINATOR_CLIENT_ADDRESS: "0.0.0.0:2379"
  COORDINATOR_PEER_ADDRESS: "0.0.0.0:2380"
  # This address serves only metrics and health, without TLS.
  COORDINATOR_HTTP_ADDRESS: "0.0.0.0:2381"
  COORDINATOR_TLS_CLIENT_CA_FILE: /etc/coordinator/ca.pem
  COORDINATOR_PEER_TLS_CA_FILE: /etc/coordinator/ca.pem
  # The memory limit must be at least 320 MiB plus four times this quota.
  COORDINATOR_LIMITS_STATE_SIZE_BYTES_MAX: "268435456"
  COORDINATOR_HOLD_FORMAT: "true"
  COORDINATOR_LOG_FORMAT: "json"
---
# This Service gives each pod a name that stays when its address changes.
apiVersion: v1
kind: Service
metadata:
  name: coordinator-nodes
  labels:
    app.kubernetes.io/name: coordinator
spec:
  clusterIP: None
  # Publish unready pods too, because a node becomes ready only after it has found the other nodes.
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: coordinator}
  ports:
    - {name: client, port: 2379, protocol: TCP}
    - {name: peer, port: 2380}
    - {name: monitoring, port: 2381}
---
# This Service gives clients one address, with only the nodes that are ready.
apiVersion: v1
kind: Service
metadata:
  name: coordinator
  labels:
    app.kubernetes.io/name: coordinator
spec:
  selector: {app.kubernetes.io/name: coordinator}
  ports:
    - {name: client, port: 2379, protocol: TCP}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: coordinator
  labels:
    app.kubernetes.io/name: coordinator
spec:
  serviceName: coordinator-nodes
  # This number must agree with COORDINATOR_CLUSTER. Changing it does not add or remove members of the cluster.
  replicas: 3
  # Start all pods at once. Otherwise the second pod would wait for the first, which can't be ready without a majority.
  podManagementPolicy: Parallel
  # An update waits after each pod, until its old address has expired from DNS caches.
  minReadySeconds: 30
  updateStrategy:
    type: RollingUpdate
    rollingUpdate: {partition: 0}
  selector:
    matchLabels: {app.kubernetes.io/name: coordinator}
  template:
    metadata:
      labels:
        app.kubernetes.io/name: coordinator
      annotations:
        checksum/pod: f28877f09562d75bf6bc05517ef5f0a356acfb0970b4e9d85ce35a4652a5ae9a
    spec:
      automountServiceAccountToken: false
      # Service links would add variables that begin with COORDINATOR_, which is also the prefix of settings.
      enableServiceLinks: false
      terminationGracePeriodSeconds: 75
      securityContext:
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 10001
        runAsNonRoot: true
        runAsUser: 10001
        seccompProfile:
          type: RuntimeDefault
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
            # The token keeps clusters apart if a pod of another namespace gets a former address of one of these pods.
            - {name: COORDINATOR_CLUSTER_TOKEN, value: $(NAMESPACE)}
            # This is set when a member is added or replaced, so that a pod without data joins the others.
            - name: COORDINATOR_REJOIN
              valueFrom: {configMapKeyRef: {name: coordinator-members, key: rejoin, optional: true}}
            - {name: COORDINATOR_TLS_CERT_FILE, value: /etc/coordinator/node-$(COORDINATOR_NAME).pem}
            - {name: COORDINATOR_TLS_KEY_FILE, value: /etc/coordinator/node-$(COORDINATOR_NAME).key}
            - {name: COORDINATOR_PEER_TLS_CERT_FILE, value: $(COORDINATOR_TLS_CERT_FILE)}
            - {name: COORDINATOR_PEER_TLS_KEY_FILE, value: $(COORDINATOR_TLS_KEY_FILE)}
            # In the pod, coordctl uses the node's certificate, which may read the status but no keys.
            - {name: COORDINATOR_ENDPOINTS, value: "localhost:2379"}
            - {name: COORDINATOR_CACERT, value: /etc/coordinator/ca.pem}
            - {name: COORDINATOR_CERT, value: $(COORDINATOR_TLS_CERT_FILE)}
            - {name: COORDINATOR_KEY, value: $(COORDINATOR_TLS_KEY_FILE)}
          ports:
            - {name: client, containerPort: 2379, protocol: TCP}
            - {name: peer, containerPort: 2380}
            - {name: monitoring, containerPort: 2381}
          # A stopping node serves for 5 s, until the Service has dropped it. It also stays while DNS caches may have the
          # old address of another pod, because evictions ignore minReadySeconds, as do updates before Kubernetes 1.34.
          lifecycle:
            preStop:
              exec:
                command:
                  - python3
                  - -c
                  - |
                    import json, subprocess, time
                    try:
                        status = subprocess.check_output(["coordctl", "--timeout=2", "status", "-o", "json"], timeout=10)
                        members = json.loads(status)["members"]
                    except subprocess.SubprocessError:
                        members = []
                    time.sleep(max([5] + [30 - each.get("uptime_s", 0) for each in members]))
          # A node with much data takes a while to recover.
          startupProbe:
            httpGet: {path: /livez, port: monitoring}
            periodSeconds: 1
            failureThreshold: 600
          # Liveness does not depend on the other nodes, because a restart would not bring back a majority.
          livenessProbe:
            httpGet: {path: /livez, port: monitoring}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          # This probe has no delay, because TTLs run as soon as there is a leader, and clients must then get through.
          readinessProbe:
            httpGet: {path: /readyz, port: monitoring}
            periodSeconds: 1
            timeoutSeconds: 2
            failureThreshold: 6
          resources:
            limits:
              memory: 2Gi
            requests:
              cpu: 500m
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
              - ALL
            readOnlyRootFilesystem: true
          volumeMounts:
            # Don't use subPath here, because the pod would not see renewed certificates.
            - {name: certificates, mountPath: /etc/coordinator, readOnly: true}
            - {name: data, mountPath: /var/lib/coordinator}
            - {name: backups, mountPath: /var/backups/coordinator}
      volumes:
        - name: certificates
          # The mode is 0440: root owns the files, and fsGroup may read them.
          secret: {secretName: coordinator-certificates, defaultMode: 288}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: 5Gi}}
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata: {name: backups}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: 10Gi}}

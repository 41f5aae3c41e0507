# Generated from deploy/helm/coordinator by `make manifests`.
# This runs an agent on each machine, in the machine's network. It needs nodes with consul_address in the namespace
# coordinator, your image in place of registry.example/coordinator, and the machine's own certificate in
# /etc/coordinator/agent on each machine: ca.pem, agent.pem and agent.key, readable for the user 10001.
# See docs/clients/consul-agent.md.
apiVersion: v1
kind: Namespace
metadata:
  name: coordinator-agent
  # Only this Pod Security level allows hostNetwork and hostPath, so the agents get a namespace of their own.
  labels: {pod-security.kubernetes.io/enforce: privileged}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: coordinator-agent
  namespace: coordinator-agent
  labels:
    app.kubernetes.io/name: coordinator-agent
data:
  agent.hcl: |
    # These names are in the nodes' certificates. The word before .svc is their namespace.
    retry_join = [
      "coordinator-0.coordinator-nodes.coordinator.svc",
      "coordinator-1.coordinator-nodes.coordinator.svc",
      "coordinator-2.coordinator-nodes.coordinator.svc",
    ]
    data_dir  = "/var/lib/coordinator-agent"
    ca_file   = "/etc/coordinator/agent/ca.pem"
    cert_file = "/etc/coordinator/agent/agent.pem"
    key_file  = "/etc/coordinator/agent/agent.key"
    log_json  = true
---
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: coordinator-agent
  namespace: coordinator-agent
  labels:
    app.kubernetes.io/name: coordinator-agent
spec:
  selector:
    matchLabels: {app.kubernetes.io/name: coordinator-agent}
  template:
    metadata:
      labels:
        app.kubernetes.io/name: coordinator-agent
      annotations:
        checksum/settings: "0270cbb54b74975b0dcbc30d713c2b53a78b0c24647486e1dde2efbdcf69d0dc"
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      hostNetwork: true
      dnsPolicy: ClusterFirstWithHostNet
      tolerations:
      - operator: Exists
      securityContext:
        seccompProfile: {type: RuntimeDefault}
      # Kubernetes creates a hostPath folder with root as its owner, so this container gives it to the agent's user.
      initContainers:
        - name: own-data
          image: registry.example/coordinator
          command: [chown, "10001:10001", /var/lib/coordinator-agent]
          securityContext:
            runAsUser: 0
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL], add: [CHOWN]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/coordinator-agent}
      containers:
        - name: agent
          image: registry.example/coordinator
          # Pods find the agent at status.hostIP, and so does everything else that can reach the machine: keep
          # authentication on, and ports 8500 and 8600 closed in the firewall. The TTL leaves time to replace the pod.
          args:
            - agent
            - -config-dir=/etc/consul.d
            - -node=$(NODE_NAME)
            - -advertise=$(HOST_IP)
            - -client=127.0.0.1 $(HOST_IP)
            - --ttl=30
          env:
            - name: NODE_NAME
              valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
            - name: HOST_IP
              valueFrom: {fieldRef: {fieldPath: status.hostIP}}
          readinessProbe:
            httpGet: {path: /readyz, port: 8500}
          resources:
            requests:
              cpu: 10m
              memory: 64Mi
          securityContext:
            runAsNonRoot: true
            runAsUser: 10001
            runAsGroup: 10001
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: config, mountPath: /etc/consul.d, readOnly: true}
            - {name: certificate, mountPath: /etc/coordinator/agent, readOnly: true}
            - {name: data, mountPath: /var/lib/coordinator-agent}
      volumes:
        - name: config
          configMap: {name: coordinator-agent}
        - name: certificate
          hostPath: {path: "/etc/coordinator/agent", type: Directory}
        # The data is on the machine, so that the host's id and registrations outlast the pod.
        - name: data
          hostPath: {path: /var/lib/coordinator-agent, type: DirectoryOrCreate}

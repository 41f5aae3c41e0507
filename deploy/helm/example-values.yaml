# These values install a node for development, and an application in another namespace that registers itself.
image: {repository: registry.example/coordinator}
replicaCount: 1

users:
  shop:
    grants: [--run shop]
    namespaces: [shop]

extraObjects:
  # `helm uninstall` deletes this namespace with all that it contains.
  - apiVersion: v1
    kind: Namespace
    metadata: {name: "{{ first .Values.users.shop.namespaces }}"}
  - apiVersion: apps/v1
    kind: Deployment
    metadata: {name: shop, namespace: "{{ first .Values.users.shop.namespaces }}"}
    spec:
      selector:
        matchLabels: {app: shop}
      template:
        metadata:
          labels: {app: shop}
        spec:
          securityContext: {runAsNonRoot: true, fsGroup: 10001}
          containers:
            - name: shop
              image: '{{ (include "coordinator.image" . | fromYaml).image }}'
              command: [coordctl, register, shop, --address=$(POD_IP), --port=8000, --check-http=/, --]
              # Python's file server stands for your program.
              args: [python, -m, http.server, --directory=/srv, "8000"]
              env:
                - name: POD_IP
                  valueFrom: {fieldRef: {fieldPath: status.podIP}}
                - name: COORDINATOR_ENDPOINTS
                  value: '{{ include "coordinator.name" . }}.{{ .Release.Namespace }}.svc:2379'
                - {name: COORDINATOR_CACERT, value: /certs/ca.crt}
                - {name: COORDINATOR_CERT, value: /certs/tls.crt}
                - {name: COORDINATOR_KEY, value: /certs/tls.key}
              startupProbe:
                exec:
                  command: [sh, -c, 'coordctl services shop | grep -q " $POD_IP:8000  *passing"']
                periodSeconds: 5
                timeoutSeconds: 20
                failureThreshold: 60
              volumeMounts:
                - {name: certs, mountPath: /certs}
          volumes:
            - name: certs
              secret:
                secretName: '{{ include "coordinator.name" . }}-user-shop'
                defaultMode: 0440
                # With `items`, the pod waits until the Secret is filled.
                items: [{key: ca.crt, path: ca.crt}, {key: tls.crt, path: tls.crt}, {key: tls.key, path: tls.key}]

---
# Unlike a hostPath volume, a local one gets the pod's fsGroup.
apiVersion: v1
kind: PersistentVolume
metadata: {name: local-NUMBER}
spec:
  storageClassName: local
  capacity: {storage: 100Gi}
  accessModes: [ReadWriteOnce]
  local: {path: /run/node/volumes/NUMBER}
  nodeAffinity:
    required:
      nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/hostname, operator: Exists}]}]

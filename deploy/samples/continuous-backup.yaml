# The records of `quickstart`, saved to a volume every second. In production, use a bucket: docs/protect/stores.md.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: backups
  namespace: default
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests:
      storage: 1Gi
---
apiVersion: rivven.io/v1alpha1
kind: RivvenBackup
metadata:
  name: quickstart
  namespace: default
spec:
  clusterRef:
    name: quickstart
  schedule: "0 2 * * *"
  continuous:
    intervalSeconds: 1
  destination:
    # A folder of the volume.
    url: file:///quickstart
    claimName: backups
  retention:
    keepLast: 14

# The records of `quickstart`, saved to a volume every night. docs/protect/backup.md shows buckets.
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
  destination:
    # A folder of the volume.
    url: file:///quickstart
    claimName: backups
  retention:
    keepLast: 14

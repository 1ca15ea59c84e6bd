# All are served by testkit/volumes, which runs beside the cluster.
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata:
  name: rivven-local
  annotations:
    storageclass.kubernetes.io/is-default-class: "true"
provisioner: rivven.io/local
allowVolumeExpansion: true
reclaimPolicy: Delete
volumeBindingMode: WaitForFirstConsumer
---
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata:
  name: rivven-folder
provisioner: rivven.io/local
reclaimPolicy: Delete
volumeBindingMode: WaitForFirstConsumer
---
# The class that Rivven's examples name.
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata:
  name: fast-ssd
provisioner: rivven.io/local
reclaimPolicy: Delete
volumeBindingMode: WaitForFirstConsumer
---
# Only one node can reach such a volume. Those of the other classes move with their pod, like network volumes.
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata:
  name: rivven-node-disk
provisioner: rivven.io/local
allowVolumeExpansion: true
reclaimPolicy: Delete
volumeBindingMode: WaitForFirstConsumer
---
# The class that deploy/samples/recommended.yaml names.
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata:
  name: retained
provisioner: rivven.io/local
allowVolumeExpansion: true
reclaimPolicy: Retain
volumeBindingMode: WaitForFirstConsumer

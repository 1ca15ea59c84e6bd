# Three brokers that are one cluster, and a topic with a replica on each. No released broker can do that: the image is the
# test broker's (testkit/broker), which the demo builds.
apiVersion: rivven.io/v1alpha1
kind: RivvenCluster
metadata:
  name: clustered
  namespace: default
spec:
  replicas: 3
  image: localhost/rivven-test-broker
  version: "0.1.0"
  storage:
    size: 1Gi
    reclaimPolicy: Delete
  config:
    defaultReplicationFactor: 3
    minInsyncReplicas: 2
---
apiVersion: rivven.io/v1alpha1
kind: RivvenTopic
metadata:
  name: payments
  namespace: default
spec:
  clusterRef:
    name: clustered
  partitions: 6
  replicationFactor: 3
  config:
    minInsyncReplicas: 2

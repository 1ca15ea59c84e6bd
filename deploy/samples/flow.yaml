# Generated orders flow through a topic of the cluster `quickstart` into the worker's log.
apiVersion: rivven.io/v1alpha1
kind: RivvenConnect
metadata:
  name: flow
  namespace: default
spec:
  clusterRef:
    name: quickstart
  sources:
    - name: shop
      connector: datagen
      topic: generated-orders
      datagen:
        pattern: orders
        eventsPerSecond: 2
  sinks:
    - name: log
      connector: stdout
      topics: [generated-orders]
      consumerGroup: log
      stdout:
        format: json
---
# The cluster deletes old records only from topics that have a RivvenTopic.
apiVersion: rivven.io/v1alpha1
kind: RivvenTopic
metadata:
  name: generated-orders
  namespace: default
  annotations:
    # The topic outlives this object, so the sample takes it back when you apply it again.
    rivven.io/adopt: "true"
spec:
  clusterRef:
    name: quickstart
  partitions: 1
  config:
    # One day.
    retentionMs: 86400000

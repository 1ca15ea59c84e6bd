# Workers that follow the load. There is no `replicas`: the autoscaler sets it.
apiVersion: rivven.io/v1alpha1
kind: RivvenConnect
metadata:
  name: generated
  namespace: default
spec:
  clusterRef:
    name: quickstart
  sources:
    - name: clicks
      connector: datagen
      topic: generated-clicks
      datagen:
        pattern: sequence
        eventsPerSecond: 1000
    - name: payments
      connector: datagen
      topic: generated-payments
      datagen:
        pattern: orders
        eventsPerSecond: 1000
  resources:
    requests:
      # What the autoscaler's percentage refers to.
      cpu: 250m
      memory: 128Mi
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata:
  name: generated
  namespace: default
spec:
  scaleTargetRef:
    apiVersion: rivven.io/v1alpha1
    kind: RivvenConnect
    name: generated
  minReplicas: 1
  # Each connector runs on one worker: more workers than connectors have nothing to do.
  maxReplicas: 2
  metrics:
    - type: Resource
      resource:
        name: cpu
        target:
          type: Utilization
          averageUtilization: 70
---
# The cluster deletes old records only from topics that have a RivvenTopic.
apiVersion: rivven.io/v1alpha1
kind: RivvenTopic
metadata:
  name: generated-clicks
  namespace: default
  annotations:
    # The topic outlives this object, so the sample takes it back when you apply it again.
    rivven.io/adopt: "true"
spec:
  clusterRef:
    name: quickstart
  partitions: 1
  config:
    # Five minutes, because the volume is small.
    retentionMs: 300000
---
apiVersion: rivven.io/v1alpha1
kind: RivvenTopic
metadata:
  name: generated-payments
  namespace: default
  annotations:
    # The topic outlives this object, so the sample takes it back when you apply it again.
    rivven.io/adopt: "true"
spec:
  clusterRef:
    name: quickstart
  partitions: 1
  config:
    # Five minutes, because the volume is small.
    retentionMs: 300000

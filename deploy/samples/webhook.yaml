# Publishes the body of each request to the topic `events`. First create the token:
#   kubectl create secret generic webhook-token --from-literal=token="$(openssl rand -hex 32)"
# For GitHub's signatures, name the key `secret` instead of `token`.
apiVersion: rivven.io/v1alpha1
kind: RivvenConnect
metadata:
  name: hooks
  namespace: default
spec:
  clusterRef:
    name: quickstart
  sources:
    - name: events
      connector: webhook
      topic: events
      configSecretRef: webhook-token
      config:
        # A port of the Service rivven-connect-hooks. Each webhook source needs its own.
        port: 8090
  resources:
    requests:
      cpu: 50m
      memory: 128Mi
---
# The cluster deletes old records only from topics that have a RivvenTopic.
apiVersion: rivven.io/v1alpha1
kind: RivvenTopic
metadata:
  name: events
  namespace: default
spec:
  clusterRef:
    name: quickstart
  partitions: 1
  config:
    # Seven days.
    retentionMs: 604800000

# One released broker with logins and access rules: order-service writes, and analytics only reads.
apiVersion: rivven.io/v1alpha1
kind: RivvenCluster
metadata:
  name: shop
spec:
  replicas: 1
  version: "0.0.22"
  storage:
    size: 1Gi
    deleteExpired: ManagedTopics
  config:
    logSegmentBytes: 16777216
  auth:
    enabled: true
    mechanism: scram
    rbac:
      enabled: true
---
apiVersion: rivven.io/v1alpha1
kind: RivvenTopic
metadata:
  name: orders-events
spec:
  clusterRef:
    name: shop
  partitions: 1
  acls:
    - principal: user:order-service
      operations: [Read, Write]
    - principal: user:analytics
      operations: [Read]
---
apiVersion: rivven.io/v1alpha1
kind: RivvenUser
metadata:
  name: order-service
spec:
  clusterRef:
    name: shop
---
apiVersion: rivven.io/v1alpha1
kind: RivvenUser
metadata:
  name: analytics
spec:
  clusterRef:
    name: shop

apiVersion: v2
name: rivven-operator
description: Kubernetes operator for Rivven clusters, topics, connectors and backups
type: application
version: 0.3.0
appVersion: "0.3.0"
kubeVersion: ">=1.28.0-0"
keywords:
  - rivven
  - streaming
  - operator

annotations:
  artifacthub.io/category: streaming-messaging
  artifacthub.io/license: Apache-2.0
  artifacthub.io/operator: "true"
  artifacthub.io/operatorCapabilities: Full Lifecycle
  artifacthub.io/crds: |
    - kind: RivvenCluster
      version: v1alpha1
      name: rivvenclusters.rivven.io
      displayName: Cluster
      description: Brokers and their volumes.
    - kind: RivvenTopic
      version: v1alpha1
      name: rivventopics.rivven.io
      displayName: Topic
      description: A topic of a cluster.
    - kind: RivvenConnect
      version: v1alpha1
      name: rivvenconnects.rivven.io
      displayName: Connect
      description: Sources and sinks, and the workers that run them.
    - kind: RivvenBackup
      version: v1alpha1
      name: rivvenbackups.rivven.io
      displayName: Backup
      description: Backups of a cluster's records.
    - kind: RivvenRestore
      version: v1alpha1
      name: rivvenrestores.rivven.io
      displayName: Restore
      description: A restore of records into a running cluster.
    - kind: RivvenUser
      version: v1alpha1
      name: rivvenusers.rivven.io
      displayName: User
      description: A login for the clients of a cluster.
  artifacthub.io/crdsExamples: |
    - apiVersion: rivven.io/v1alpha1
      kind: RivvenCluster
      metadata:
        name: quickstart
      spec:
        replicas: 1
        version: "0.0.22"

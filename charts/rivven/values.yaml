# Empty: the name of the release. The brokers' pods are rivven-NAME-0, rivven-NAME-1, …
nameOverride: ""
# Annotations of the RivvenCluster, such as rivven.io/adopt-volumes.
annotations: {}
# Labels of every object of the chart. For the pods, set cluster.inheritedMetadata.
commonLabels: {}

# The spec of the RivvenCluster, passed through unchanged. For fields and defaults:
# kubectl explain rivvencluster.spec
cluster: {}

# The cluster's topics: RivvenTopic specs, keyed by name, without clusterRef.
topics: {}
# Lets them manage topics that the broker already has, as after a rollback or a reinstall.
# Their retention and deleteOnRemove then apply to the existing records.
adoptTopics: false

# A Secret for each application, with or without logins: RivvenUser specs, keyed by name, without clusterRef.
users: {}

# The cluster's connectors: RivvenConnect specs, keyed by name, without clusterRef.
connects: {}

# The cluster's backups: RivvenBackup specs, keyed by name, without clusterRef.
backups: {}

# `helm test` writes a record to a temporary topic and reads it back, with the operator's image.
test:
  image:
    repository: localhost/rivven-operator
    # Empty: the appVersion of the chart.
    tag: ""
    pullPolicy: IfNotPresent

# Two PostgreSQL tables, through a topic of the cluster `quickstart`, as typed Parquet files and DuckDB views on S3.
apiVersion: rivven.io/v1alpha1
kind: RivvenConnect
metadata:
  name: cdc-pipeline
  namespace: default
spec:
  clusterRef:
    name: quickstart
  networkPolicy:
    # The namespace of Prometheus. Other pods cannot reach the workers.
    monitoringFrom: [monitoring]
  sources:
    - name: shop
      connector: postgres-cdc
      topic: cdc.events
      # Keys: host, database, user, password; optionally port.
      configSecretRef: postgres-credentials
      config:
        # Keeps the order of each row's changes, not of a whole partition, which is much faster.
        ordering: row
      postgresCdc:
        snapshotMode: initial
        tables:
          - schema: public
            table: orders
            columns: [id, customer_id, total]
          - schema: public
            table: customers
            columnMasks:
              email: "***@***.***"
  sinks:
    - name: lake
      connector: s3
      topics: [cdc.events]
      consumerGroup: s3-archiver
      # Keys: access_key_id, secret_access_key; optionally region and endpoint.
      configSecretRef: s3-credentials
      config:
        # A folder and a view for each table: docs/pipelines/lake.md.
        layout: tables
        # Keeps queries of the view fast, but erases deleted rows and overwritten values from the bucket for good.
        # delete_merged: true
      s3:
        bucket: data-lake
        format: parquet
        compression: zstd
---
# The cluster deletes old records only from topics that have a RivvenTopic.
apiVersion: rivven.io/v1alpha1
kind: RivvenTopic
metadata:
  name: cdc-events
  namespace: default
spec:
  clusterRef:
    name: quickstart
  topicName: cdc.events
  partitions: 1
  config:
    # Seven days.
    retentionMs: 604800000

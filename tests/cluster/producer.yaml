# Writes numbered records until SIGTERM, reads them back, and reports the acknowledged ones that are missing.
apiVersion: v1
kind: Pod
metadata:
  name: producer
  namespace: default
spec:
  restartPolicy: Never
  containers:
    - name: load
      image: localhost/rivven-load:dev
      args:
        - --bootstrap=rivven-clustered-0.rivven-clustered-headless:9292,rivven-clustered-1.rivven-clustered-headless:9292,rivven-clustered-2.rivven-clustered-headless:9292
        - --topic=payments
        - --partitions=6
        - --duration=30m
        - --limit=1s
      securityContext:
        runAsNonRoot: true
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities:
          drop: [ALL]
        seccompProfile:
          type: RuntimeDefault

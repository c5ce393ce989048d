# A run saves copies of its manifests, except for files that contain a secret. So keep Secrets in their own file.
apiVersion: v1
kind: Secret
metadata: {name: pg}
stringData:
  PATRONI_SUPERUSER_PASSWORD: example-superuser-password
  PATRONI_REPLICATION_PASSWORD: example-replication-password

# Patroni's dynamic configuration. If it already exists, Patroni ignores `bootstrap.dcs`.
apiVersion: v1
kind: ConfigMap
metadata:
  name: primary-config
  labels: {app: pg, scope: primary}
  annotations:
    config: '{"ttl": 20, "loop_wait": 2, "retry_timeout": 5, "failsafe_mode": true}'

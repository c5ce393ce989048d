# PostgreSQL with Patroni, which keeps its leader lock in the Kubernetes API.
apiVersion: v1
kind: ServiceAccount
metadata: {name: pg}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: pg}
rules:
  - apiGroups: [""]
    resources: [configmaps, endpoints, services]
    verbs: [get, list, watch, create, patch, update, delete]
  - apiGroups: [""]
    resources: [pods]
    verbs: [get, list, watch, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: pg}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: pg}
subjects: [{kind: ServiceAccount, name: pg}]
---
# This Service has no selector, because an isolated primary cannot remove its own label `role=primary`.
# Instead, the pod that takes the leader lock writes its address into the Endpoints named after Patroni's `scope`.
apiVersion: v1
kind: Service
metadata: {name: primary}
spec:
  ports: [{port: 5432}]
---
apiVersion: v1
kind: ConfigMap
metadata: {name: patroni}
data:
  patroni.yml: |
    scope: primary
    kubernetes:
      labels: {app: pg}
      scope_label: scope
    restapi: {listen: "0.0.0.0:8008"}
    bootstrap:
      dcs: {ttl: 20, loop_wait: 2, retry_timeout: 5}
      initdb: [no-locale, no-sync, data-checksums]
    postgresql:
      listen: "0.0.0.0:5432"
      data_dir: /data/pg
      pgpass: /tmp/pgpass
      use_pg_rewind: true
      remove_data_directory_on_rewind_failure: true
      authentication:
        superuser: {username: postgres}
        replication: {username: replicator}
      pg_hba: [local all all trust, host all all all md5, host replication all all md5]
      parameters: {unix_socket_directories: /tmp, shared_buffers: 16MB, jit: "off"}
      basebackup: {checkpoint: fast}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: pg}
spec:
  serviceName: pg
  replicas: 3
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app: pg}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 1Gi}
  template:
    metadata:
      labels: {app: pg, scope: primary}
    spec:
      enableServiceLinks: false
      serviceAccountName: pg
      securityContext: {runAsUser: 999, runAsGroup: 999, fsGroup: 999, fsGroupChangePolicy: OnRootMismatch}
      volumes:
        - name: config
          configMap: {name: patroni}
      containers:
        - name: patroni
          image: lab.invalid/patroni # replace this with your image of PostgreSQL and Patroni 4
          imagePullPolicy: IfNotPresent
          command: [patroni, /config/patroni.yml]
          envFrom:
            - secretRef: {name: pg}
          env:
            - {name: PATRONI_KUBERNETES_USE_ENDPOINTS, value: "true"}
            - name: PATRONI_NAME
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            - name: PATRONI_KUBERNETES_NAMESPACE
              valueFrom:
                fieldRef: {fieldPath: metadata.namespace}
            - name: PATRONI_KUBERNETES_POD_IP
              valueFrom:
                fieldRef: {fieldPath: status.podIP}
            - {name: PATRONI_RESTAPI_CONNECT_ADDRESS, value: "$(PATRONI_KUBERNETES_POD_IP):8008"}
            - {name: PATRONI_POSTGRESQL_CONNECT_ADDRESS, value: "$(PATRONI_KUBERNETES_POD_IP):5432"}
          readinessProbe:
            httpGet: {path: /readiness, port: 8008}
            periodSeconds: 3
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: config, mountPath: /config}

# Three Redis servers, and three Sentinels in their own pods.
# Both record the current primary in their configuration file, so that file is on a volume and is created only once.
# They refer to each other by DNS name, because a deleted pod comes back with a new IP address.
apiVersion: v1
kind: Service
metadata: {name: redis}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: redis}
  ports: [{port: 6379}]
---
apiVersion: v1
kind: Service
metadata: {name: sentinel}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: sentinel}
  ports: [{port: 26379}]
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: redis}
spec:
  serviceName: redis
  replicas: 3
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app: redis}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 1Gi}
  template:
    metadata:
      labels: {app: redis}
    spec:
      enableServiceLinks: false
      securityContext: {runAsUser: 1001, fsGroup: 1001}
      containers:
        - name: redis
          image: lab.invalid/redis # replace this with your image of Redis 7 or later
          imagePullPolicy: IfNotPresent
          workingDir: /data
          volumeMounts:
            - {name: data, mountPath: /data}
          readinessProbe:
            tcpSocket: {port: 6379}
            periodSeconds: 2
          command:
            - sh
            - -ec
            - |
              if [ ! -e redis.conf ]; then
                cat >redis.conf <<END
              protected-mode no
              appendonly yes
              repl-diskless-sync-delay 0
              replica-announce-ip $HOSTNAME.redis
              END
                [ "$HOSTNAME" = redis-0 ] || echo "replicaof redis-0.redis 6379" >>redis.conf
              fi
              exec redis-server /data/redis.conf
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: sentinel}
spec:
  serviceName: sentinel
  replicas: 3
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app: sentinel}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 1Gi}
  template:
    metadata:
      labels: {app: sentinel}
    spec:
      enableServiceLinks: false
      securityContext: {runAsUser: 1001, fsGroup: 1001}
      containers:
        - name: sentinel
          image: lab.invalid/redis # replace this with your image of Redis 7 or later
          imagePullPolicy: IfNotPresent
          workingDir: /data
          volumeMounts:
            - {name: data, mountPath: /data}
          readinessProbe:
            tcpSocket: {port: 26379}
            periodSeconds: 2
          command:
            - sh
            - -ec
            - |
              if [ ! -e sentinel.conf ]; then
                # A Sentinel looks for new replicas only every 10 s, so starting after them is faster.
                until redis-cli -h redis-0.redis info replication | grep -q connected_slaves:2; do sleep 1; done
                cat >sentinel.conf <<END
              sentinel resolve-hostnames yes
              sentinel announce-hostnames yes
              sentinel announce-ip $HOSTNAME.sentinel
              sentinel monitor main redis-0.redis 6379 2
              sentinel down-after-milliseconds main 5000
              sentinel failover-timeout main 10000
              END
              fi
              exec redis-sentinel /data/sentinel.conf
          # A new Sentinel cannot start a failover until it has discovered the others.
          startupProbe:
            exec:
              command: [sh, -c, 'test `grep -c known-sentinel /data/sentinel.conf` -ge 2']
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 150

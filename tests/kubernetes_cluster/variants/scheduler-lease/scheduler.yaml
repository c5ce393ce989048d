# Three copies of kube-scheduler compete for a Lease, with client-go's leader election. They may not schedule anything.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: scheduler}
rules:
  - {apiGroups: [coordination.k8s.io], resources: [leases], verbs: [get, create, update]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: scheduler}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: scheduler}
subjects: [{kind: ServiceAccount, name: default}]
---
apiVersion: v1
kind: Service
metadata: {name: scheduler}
spec:
  selector: {app: scheduler}
  ports: [{port: 443, targetPort: 10259}]
---
apiVersion: v1
kind: ConfigMap
metadata: {name: scheduler}
data:
  config.yaml: |
    apiVersion: kubescheduler.config.k8s.io/v1
    kind: KubeSchedulerConfiguration
    delayCacheUntilActive: true
    leaderElection: {resourceName: scheduler, leaseDuration: 6s, renewDeadline: 4s, retryPeriod: 1s}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: scheduler}
spec:
  replicas: 3
  selector:
    matchLabels: {app: scheduler}
  template:
    metadata:
      labels: {app: scheduler}
    spec:
      volumes:
        - name: config
          configMap: {name: scheduler}
      containers:
        - name: scheduler
          image: lab.invalid/scheduler
          imagePullPolicy: IfNotPresent
          command:
            - /usr/local/bin/kube-scheduler
            - --config=/config/config.yaml
            - --leader-elect-resource-namespace=$(NAMESPACE)
            - --authentication-skip-lookup
          env:
            - name: NAMESPACE
              valueFrom:
                fieldRef: {fieldPath: metadata.namespace}
          readinessProbe:
            httpGet: {scheme: HTTPS, path: /healthz, port: 10259}
            periodSeconds: 2
          volumeMounts:
            - {name: config, mountPath: /config}

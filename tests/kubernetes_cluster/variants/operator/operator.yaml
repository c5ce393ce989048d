# A small operator for all namespaces. It moves the label role=primary away from a pod that is unready or unreachable,
# and deletes a pod that stays so.
apiVersion: v1
kind: Namespace
metadata: {name: test-operator}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: operator, namespace: test-operator}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: test-operator}
rules:
  - {apiGroups: [""], resources: [pods], verbs: [list, patch, delete]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: test-operator}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: test-operator}
subjects: [{kind: ServiceAccount, name: operator, namespace: test-operator}]
---
apiVersion: v1
kind: Pod
metadata:
  name: operator
  namespace: test-operator
  labels: {app: operator}
spec:
  serviceAccountName: operator
  terminationGracePeriodSeconds: 1
  containers:
    - name: operator
      image: lab.invalid/python
      imagePullPolicy: IfNotPresent
      command:
        - python3
        - -uc
        - |
          import json, os, socket, ssl, time, urllib.request

          FAILOVER_S, DELETE_S = 3, 10
          ACCOUNT = "/var/run/secrets/kubernetes.io/serviceaccount"
          TLS = ssl.create_default_context(cafile=f"{ACCOUNT}/ca.crt")
          healthy_at = {}

          def call(method, path, body=None):
              headers = {"Authorization": "Bearer " + open(f"{ACCOUNT}/token").read()}
              if body:
                  headers["Content-Type"] = "application/merge-patch+json"
              url = f"https://{os.environ['KUBERNETES_SERVICE_HOST']}/api/v1/{path}"
              request = urllib.request.Request(url, body and json.dumps(body).encode(), headers, method=method)
              return json.load(urllib.request.urlopen(request, timeout=5, context=TLS))

          def change(method, pod, body=None):
              print(method, pod["metadata"]["name"], body)
              call(method, "namespaces/{namespace}/pods/{name}".format(**pod["metadata"]), body)

          def is_healthy(pod):
              try:
                  socket.create_connection((pod["status"]["podIP"], 8080), 0.5).close()
                  return pod["status"]["containerStatuses"][0]["ready"] and "deletionTimestamp" not in pod["metadata"]
              except (KeyError, OSError):
                  return False

          def reconcile(pods):
              now, healthy, has_primary = time.monotonic(), list(filter(is_healthy, pods)), False
              healthy_at.update({pod["metadata"]["uid"]: now for pod in healthy})
              for pod in pods:
                  unhealthy_s = now - healthy_at.setdefault(pod["metadata"]["uid"], now)
                  if "role" in pod["metadata"]["labels"]:
                      if unhealthy_s > FAILOVER_S:
                          change("PATCH", pod, {"metadata": {"labels": {"role": None}}})
                      else:
                          has_primary = True
                  if unhealthy_s > DELETE_S and healthy and "deletionTimestamp" not in pod["metadata"]:
                      change("DELETE", pod)
              if healthy and not has_primary:
                  change("PATCH", healthy[0], {"metadata": {"labels": {"role": "primary"}}})

          while True:
              time.sleep(1)
              try:
                  found = call("GET", "pods?labelSelector=app%3Doperated")["items"]
                  for namespace in {pod["metadata"]["namespace"] for pod in found}:
                      reconcile([pod for pod in found if pod["metadata"]["namespace"] == namespace])
              except OSError as error:
                  print(error)

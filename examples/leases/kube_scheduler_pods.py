"""Gives the scheduler work: one node, and two new pods a second. It runs on each candidate's host."""

import contextlib
import http.client
import json
import os
import ssl
import time
import urllib.request

NAME = os.environ["ONETHRONE_NAME"]
NAMESPACE = "namespaces/default"
NODE = {"metadata": {"name": "node"}, "status": {"allocatable": {"pods": "100"}}}
POD = {
    "metadata": {"name": NAME},
    "spec": {"containers": [{"name": "idle", "image": "none"}], "tolerations": [{"operator": "Exists"}]},
}
CONTEXT = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
CONTEXT.check_hostname, CONTEXT.verify_mode = False, ssl.CERT_NONE  # the API server has a self-signed certificate


def send(method: str, path: str, body: dict) -> None:
    """Errors are expected: the object may exist already, and faults break connections."""
    headers = {"Authorization": f"Bearer {os.environ['KUBERNETES_TOKEN']}", "Content-Type": "application/json"}
    url = f"{os.environ['KUBERNETES_URL']}/api/v1/{path}"
    request = urllib.request.Request(url, json.dumps(body).encode(), headers, method=method)
    with contextlib.suppress(OSError, http.client.HTTPException):
        urllib.request.urlopen(request, timeout=2, context=CONTEXT).close()


send("POST", "nodes", NODE)
send("POST", f"{NAMESPACE}/serviceaccounts", {"metadata": {"name": "default"}})
while True:
    send("POST", f"{NAMESPACE}/pods", POD)
    time.sleep(0.5)
    send("DELETE", f"{NAMESPACE}/pods/{NAME}", {"gracePeriodSeconds": 0})

# A small HTTP application that stores orders in PostgreSQL, which it reaches through the Service `primary`.
apiVersion: v1
kind: Service
metadata: {name: orders}
spec:
  selector: {app: orders}
  ports: [{port: 8080}]
---
apiVersion: v1
kind: ConfigMap
metadata: {name: orders}
data:
  orders.py: |
    import contextlib
    import json
    import sys
    import time
    from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

    import psycopg2

    DATABASE = "host=primary user=postgres connect_timeout=2 keepalives_idle=2 keepalives_interval=1 tcp_user_timeout=4000"


    def execute(statement, *parameters):
        """Runs a statement on a new connection, so that no connection outlives a failover."""
        with contextlib.closing(psycopg2.connect(DATABASE)) as connection:
            connection.autocommit = True
            cursor = connection.cursor()
            cursor.execute(statement, parameters)
            return [row[0] for row in cursor] if cursor.description else []


    class Orders(BaseHTTPRequestHandler):
        def do_POST(self):
            self.answer("INSERT INTO orders VALUES (%s)", self.path.removeprefix("/orders/"))

        def do_GET(self):
            self.answer("SELECT ref FROM orders")

        def answer(self, statement, *parameters):
            try:
                status, body = 200, json.dumps(execute(statement, *parameters))
            except psycopg2.Error as error:
                # The write may have committed, so it is not retried.
                status, body = 503, str(error).strip()
                print(body, file=sys.stderr)
            self.send_response_only(status)
            self.end_headers()
            self.wfile.write(body.encode())


    while True:
        with contextlib.suppress(psycopg2.Error):
            execute("CREATE TABLE IF NOT EXISTS orders (ref text)")
            break
        time.sleep(1)
    ThreadingHTTPServer.request_queue_size = 128
    ThreadingHTTPServer(("", 8080), Orders).serve_forever()
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: orders}
spec:
  selector:
    matchLabels: {app: orders}
  template:
    metadata:
      labels: {app: orders}
    spec:
      terminationGracePeriodSeconds: 1
      volumes:
        - name: code
          configMap: {name: orders}
      containers:
        - name: orders
          image: lab.invalid/patroni # replace this with any image that has Python and psycopg2
          imagePullPolicy: IfNotPresent
          command: [python3, /code/orders.py]
          env:
            - name: PGPASSWORD
              valueFrom:
                secretKeyRef: {name: pg, key: PATRONI_SUPERUSER_PASSWORD}
          readinessProbe:
            tcpSocket: {port: 8080}
            periodSeconds: 2
          volumeMounts:
            - {name: code, mountPath: /code}

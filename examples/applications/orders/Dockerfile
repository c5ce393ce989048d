# compose.yaml mounts api.py, so you do not have to rebuild the image after each change.
FROM python:3.12-slim
RUN pip install --no-cache-dir redis==5.2.1

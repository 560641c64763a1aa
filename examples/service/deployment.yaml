# A Deployment for a worker. It expects a program that calls Migrate and exits if its argument is "migrate". Otherwise the
# program runs a worker and serves Worker.Health on port 8081. No Service points to these pods, so the readiness probe
# affects only rollouts. This file has not been tested on real Kubernetes.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: worker
spec:
  replicas: 2
  selector:
    matchLabels: {app: worker}
  template:
    metadata:
      labels: {app: worker}
    spec:
      terminationGracePeriodSeconds: 30 # more than ShutdownTimeout
      initContainers:
        - name: migrate
          image: registry.example.org/shop:1.4.0
          args: [migrate]
          env:
            - name: DATABASE_URL # the role that owns the schema
              valueFrom: {secretKeyRef: {name: database, key: owner-url}}
      containers:
        - name: worker
          image: registry.example.org/shop:1.4.0
          env:
            - name: DATABASE_URL # the worker's role
              valueFrom: {secretKeyRef: {name: database, key: worker-url}}
          livenessProbe:
            httpGet: {path: /live, port: 8081}
            initialDelaySeconds: 5
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /ready, port: 8081}
            periodSeconds: 10
            timeoutSeconds: 6

# Oarlock on Kubernetes: see docs/operate/deployment.md. Create the nodes' secret first:
#   kubectl create secret generic oarlock --from-literal=secret="$(openssl rand -hex 32)"

# The name by which the nodes find each other. It must list a pod before that pod is ready.
apiVersion: v1
kind: Service
metadata:
  name: oarlock-nodes
  labels: {app.kubernetes.io/name: oarlock}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: oarlock}
  ports:
    - {name: peers, port: 7101}
    - {name: sentinel, port: 26379}
---
# The address for clients, which leads only to nodes that are ready.
apiVersion: v1
kind: Service
metadata:
  name: oarlock
  labels: {app.kubernetes.io/name: oarlock}
spec:
  selector: {app.kubernetes.io/name: oarlock}
  ports:
    - {name: clients, port: 7001}
    - {name: sentinel, port: 26379}
    - {name: http, port: 7201}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: oarlock
  labels: {app.kubernetes.io/name: oarlock}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: oarlock}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: oarlock
  labels: {app.kubernetes.io/name: oarlock}
spec:
  serviceName: oarlock-nodes
  replicas: 3
  # No pod becomes ready before the others run.
  podManagementPolicy: Parallel
  minReadySeconds: 5
  selector:
    matchLabels: {app.kubernetes.io/name: oarlock}
  template:
    metadata:
      labels: {app.kubernetes.io/name: oarlock}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app.kubernetes.io/name: oarlock}
      containers:
        - name: oarlock
          # Build it with deploy/Containerfile, and name your registry here.
          image: oarlock:0.3.0
          args:
            - serve
            - --dir=/var/lib/oarlock/node
            - --members=oarlock-nodes
            - --expect=3
            - --listen-host=0.0.0.0
            - --sentinel-addr=0.0.0.0:26379
            - --http-addr=0.0.0.0:7201
            - --secret-file=/etc/oarlock/secret
          ports:
            - {name: clients, containerPort: 7001}
            - {name: peers, containerPort: 7101}
            - {name: sentinel, containerPort: 26379}
            - {name: http, containerPort: 7201}
          livenessProbe:
            httpGet: {path: /livez, port: http}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: http}
            periodSeconds: 2
            timeoutSeconds: 3
          resources:
            requests: {cpu: 500m, memory: 1Gi}
            limits: {memory: 1Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/oarlock}
            - {name: secret, mountPath: /etc/oarlock, readOnly: true}
      volumes:
        - name: secret
          secret: {secretName: oarlock}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 10Gi}

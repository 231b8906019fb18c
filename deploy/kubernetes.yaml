# Generated from deploy/helm/oarlock by `.ci/chart write`. Before you apply it, name your registry in `image`, and
# create the secret `oarlock`: see docs/operate/kubernetes.md.
---
# Source: oarlock/templates/disruption-budget.yaml
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: oarlock
  labels:
    app.kubernetes.io/name: oarlock
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: oarlock
---
# Source: oarlock/templates/members.yaml
# A pod that is listed here stays a member however long it is down. The nodes take a new list without a restart.
apiVersion: v1
kind: ConfigMap
metadata:
  name: oarlock-members
  labels:
    app.kubernetes.io/name: oarlock
data:
  members: |
    # One line for each of the StatefulSet's replicas.
    oarlock-0.oarlock-nodes
    oarlock-1.oarlock-nodes
    oarlock-2.oarlock-nodes
---
# Source: oarlock/templates/services.yaml
# Gives each pod its name, which the other nodes need before that pod is ready.
apiVersion: v1
kind: Service
metadata:
  name: oarlock-nodes
  labels:
    app.kubernetes.io/name: oarlock
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: oarlock
  ports:
    - {name: clients, port: 7001}
    - {name: peers, port: 7101}
    - {name: sentinel, port: 26379}
---
# Source: oarlock/templates/services.yaml
# The address for clients, which leads only to nodes that are ready.
apiVersion: v1
kind: Service
metadata:
  name: oarlock
  labels:
    app.kubernetes.io/name: oarlock
spec:
  # Some commands name another connection of the same program, which must be at the same node.
  sessionAffinity: ClientIP
  selector:
    app.kubernetes.io/name: oarlock
  ports:
    - {name: clients, port: 7001}
    - {name: sentinel, port: 26379}
    - {name: http, port: 7201}
---
# Source: oarlock/templates/statefulset.yaml
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: oarlock
  labels:
    app.kubernetes.io/name: oarlock
spec:
  serviceName: oarlock-nodes
  replicas: 3
  # No pod becomes ready before the others run.
  podManagementPolicy: Parallel
  minReadySeconds: 5
  selector:
    matchLabels:
      app.kubernetes.io/name: oarlock
  template:
    metadata:
      labels:
        app.kubernetes.io/name: oarlock
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 86400
      securityContext:
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 10001
        runAsNonRoot: true
        runAsUser: 10001
        seccompProfile:
          type: RuntimeDefault
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  app.kubernetes.io/name: oarlock
      initContainers:
        - name: restore
          image: "oarlock:0.5.0"
          imagePullPolicy: IfNotPresent
          terminationMessagePolicy: FallbackToLogsOnError
          resources:
            limits:
              memory: 1Gi
            requests:
              cpu: 500m
              memory: 1Gi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/oarlock}
            - {name: settings, mountPath: /etc/oarlock, readOnly: true}
            - {name: tmp, mountPath: /tmp}
          env:
            - {name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
            # As variables, these also serve the tools under `kubectl exec`.
            - {name: OARLOCK_TLS_CERT, value: /etc/oarlock/node.crt}
            - {name: OARLOCK_TLS_KEY, value: /etc/oarlock/node.key}
          # A rollback or a new installation may lack restore.name, and would serve the data from before the restore.
          command: [sh, -ec]
          args:
            - |
              for dir in /var/lib/oarlock/restored-*; do
                [ -e "$dir" ] || continue
                echo "this volume has restored data: set restore.name=${dir#*/restored-}, or restore.name=none for the data from before" >&2
                exit 1
              done
      containers:
        - name: oarlock
          image: "oarlock:0.5.0"
          imagePullPolicy: IfNotPresent
          terminationMessagePolicy: FallbackToLogsOnError
          resources:
            limits:
              memory: 1Gi
            requests:
              cpu: 500m
              memory: 1Gi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/oarlock}
            - {name: settings, mountPath: /etc/oarlock, readOnly: true}
            - {name: tmp, mountPath: /tmp}
          env:
            - {name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
            # As variables, these also serve the tools under `kubectl exec`.
            - {name: OARLOCK_TLS_CERT, value: /etc/oarlock/node.crt}
            - {name: OARLOCK_TLS_KEY, value: /etc/oarlock/node.key}
          args:
            - serve
            - --dir=/var/lib/oarlock/node
            - --peer-addr=$(POD).oarlock-nodes:7101
            - --client-addr=$(POD).oarlock-nodes.$(NAMESPACE).svc:7001
            - --members-file=/etc/oarlock/members
            # The least size. A new cluster waits for all listed pods.
            - --expect=3
            - --listen-host=0.0.0.0
            - --sentinel-addr=0.0.0.0:26379
            - --http-addr=0.0.0.0:7201
            - --secret-file=/etc/oarlock/secret
            - --users-file=/etc/oarlock/users.acl
          ports:
            - {name: clients, containerPort: 7001}
            - {name: peers, containerPort: 7101}
            - {name: sentinel, containerPort: 26379}
            - {name: http, containerPort: 7201}
          lifecycle:
            # A rollout deletes a pod even while one with a lower ordinal is down. The deleted pod runs on
            # until the others have a majority without it.
            preStop:
              exec:
                command: [oarlock, health, "--before-stop=127.0.0.1:7201"]
          livenessProbe:
            httpGet: {path: /livez, port: http}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
            terminationGracePeriodSeconds: 30
          readinessProbe:
            httpGet: {path: /readyz, port: http}
            periodSeconds: 2
            timeoutSeconds: 3
      volumes:
        # A pod does not start while one of these keys is missing.
        - name: settings
          projected:
            sources:
              - configMap:
                  name: oarlock-members
              - secret:
                  name: oarlock
                  items:
                    - {key: secret, path: secret}
                    - {key: users.acl, path: users.acl}
              - secret:
                  name: oarlock
                  items:
                    - {key: node.crt, path: node.crt}
                    - {key: node.key, path: node.key}
            # 0440
            defaultMode: 288
        # For tools such as `oarlock backup list`.
        - {name: tmp, emptyDir: {}}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 10Gi}

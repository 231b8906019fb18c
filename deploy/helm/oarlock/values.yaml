# docs/operate/kubernetes.md describes the tasks for which these values are used.

# 3 or more. 0 stops the cluster, and keeps its volumes.
replicas: 3

# Build the image with deploy/Containerfile, and push it to your registry.
image:
  repository: oarlock
  # The default is the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

# The name of the StatefulSet and of the clients' service. The default is the release's name, followed by `-oarlock`
# unless it has that word.
fullnameOverride: ""

# The secret with the files that `oarlock init` writes for a node: `secret`, `users.acl`, and for TLS `node.crt`,
# `node.key` and `ca.crt`. By default it is named like the StatefulSet.
existingSecret: ""

tls:
  enabled: true
  # Take the certificate from this secret instead, with the keys `tls.crt` and `tls.key`.
  existingSecret: ""
  # Or let cert-manager issue it, for example with {name: company, kind: ClusterIssuer}.
  issuerRef: {}
  # Additional names for cert-manager's certificate.
  extraNames: []
  # `ignored`, `optional` or `required`. They are checked with the key `ca.crt` of the certificate's secret.
  clientCertificates: ignored
  # Accept plaintext too, while clients migrate to TLS.
  allowPlaintext: false

# Each pod's volume. Kubernetes refuses an upgrade that changes these: see "Enlarge the disks" in the manual.
storage:
  size: 10Gi
  className: ""

backups:
  # Back up to S3-compatible storage. That needs no volume, and turns the backups on.
  bucket:
    # s3://BUCKET/PREFIX
    address: ""
    # The default is Amazon's.
    endpoint: ""
    region: ""
    # A secret whose key `credentials` has the form of ~/.aws/credentials. The pods reload it without a restart.
    existingSecret: ""
    # Whether that secret also has the CA certificate for the endpoint, as `ca.crt`.
    hasAuthority: false
  # Or back up to volumes.
  enabled: false
  every: 1h
  keep: 24
  # Archive the log, for point-in-time recovery.
  archive: true
  # A ReadWriteMany claim for all pods. Without it, each pod gets a second volume.
  existingClaim: ""
  storage:
    size: 50Gi
    className: ""

restore:
  # A new name restores the backups once, into the directory `restored-NAME`. Keep it: it says which data the pods
  # serve. `none` goes back to the data from before all restores.
  name: ""
  # The backups' directory, or one backup in it. With a bucket, /backups stands for its address.
  source: /backups
  # Same as the flags of `oarlock restore`. Write numbers in quotes, or give them with --set-string.
  until: ""
  clusterId: ""
  # The restore of this name is served even if the bucket has damaged or missing objects.
  acceptDamageOf: ""
  # The ordinal of the pod that reads the backups.
  pod: 0

# Keep the cluster at this feature level during an upgrade. With 0 the level rises.
holdLevel: 0

# How long a deleted pod may keep running while the majority needs it.
terminationGracePeriodSeconds: 86400

# Additional flags and variables of `oarlock serve`.
extraArgs: []
extraEnv: []
extraVolumes: []
extraVolumeMounts: []

# Listen on IPv6 too. A cluster without IPv4 needs that.
ipv6: false
# The DNS suffix of the services' full names, for the certificate.
clusterDomain: cluster.local

# The clients' service.
service:
  type: ClusterIP
  annotations: {}

# For the Prometheus Operator, which may select it by its labels.
podMonitor:
  enabled: false
  labels: {}

resources:
  requests: {cpu: 500m, memory: 1Gi}
  limits: {memory: 1Gi}

# An existing ServiceAccount for the pods, for example one whose cloud role may write to the backups' bucket.
serviceAccountName: ""

# The pods' user and group. Set each to null where the platform chooses them.
podSecurityContext:
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001

# No two pods run on machines with the same value of this label. Empty it to try the chart on one machine.
antiAffinityKey: kubernetes.io/hostname
topologySpreadConstraints: []
nodeSelector: {}
tolerations: []
priorityClassName: ""
podAnnotations: {}
podLabels: {}

# At least 3. Changing it restarts no pod.
replicas: 3
# Without rbac.create, announces a scale-down: a pod with this ordinal or a higher one leaves the cluster when it stops. 0 means `replicas`.
scaleDownTo: 0
rbac:
  # A Role with which a stopping pod reads the StatefulSet's replicas, so that scaling down takes one step.
  create: true
# An existing account for the pods. Empty means one of the chart's own, or without rbac.create the default one.
serviceAccountName: ""
# For the chart's own account, such as eks.amazonaws.com/role-arn.
serviceAccountAnnotations: {}

image:
  # Where you have pushed the image of `cargo xtask dist`.
  repository: hypercache
  # Empty means the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

auth:
  # Generated on install if empty, and kept on upgrades. Tools that only run `helm template` cannot keep them:
  # set both there, or use existingSecret.
  password: ""
  clusterSecret: ""
  # A second secret that nodes accept, while clusterSecret is rotated.
  clusterSecretAlso: ""
  # A Secret with the keys `password` and `cluster-secret`, used instead of the values above.
  existingSecret: ""
  # Whether that Secret also has the key `cluster-secret-also`.
  existingSecretHasAlso: false

tls:
  # A Secret with tls.crt, tls.key and ca.crt. With it the cluster is TLS-only: Redis clients on 6379, HTTPS on 8443.
  existingSecret: ""
  # A name in the certificate, which the pre-stop hook and Prometheus verify. Empty means SERVICE.NAMESPACE.svc.
  serverName: ""
  # Whether clients need a certificate signed by ca.crt. The hook and Prometheus then present tls.crt.
  authClients: false

# Any directives but those that the chart sets. A list repeats the flag.
config:
  # "::" on IPv6.
  bind: 0.0.0.0
  # Of resources.limits.memory.
  maxmemory: 75%
  maxmemory-policy: noeviction
  log-format: json

# `io-threads` follows limits.cpu, not the request. Without one it follows the host's cores, up to one thread per 128 MB of maxmemory.
resources:
  requests:
    cpu: 500m
  limits:
    memory: 1Gi

persistence:
  # A volume for each pod, and `appendonly yes`. Cannot be changed after the install.
  enabled: true
  size: 8Gi
  # Empty means the default class.
  storageClass: ""

backup:
  # In the syntax of cron, in UTC. Empty means no backups.
  schedule: ""
  # s3://BUCKET/PREFIX, or the path of a volume in extraVolumeMounts that all pods share.
  location: ""
  keep: 7
  # Empty means AWS.
  s3Endpoint: ""
  s3Region: us-east-1
  # `keys` from s3Secret, or a role: `web-identity` (IAM roles for service accounts), `container` (EKS Pod Identity) or `instance`.
  s3Credentials: keys
  # A Secret with the keys `access-key` and `secret-key`.
  s3Secret: ""
  # Whether the bucket is named in the host instead of the path.
  s3VirtualHosted: false
  # The key for SSE-KMS. Empty means the bucket's default encryption.
  s3KmsKeyId: ""
  # Object Lock needs checksums. Turn them off for a server that refuses them.
  s3Checksums: true

zones:
  # What the copies of a partition are kept apart by: the Kubernetes `node`, its `zone`, or `none`.
  # `zone` needs the label topology.kubernetes.io/zone on the pod.
  from: node
  # For spreading the pods over nodes and zones: ScheduleAnyway or DoNotSchedule.
  whenUnsatisfiable: ScheduleAnyway

service:
  type: ClusterIP
  annotations: {}
clusterDomain: cluster.local

podDisruptionBudget:
  enabled: true
# Must be long enough for a pod to copy its data to the others.
terminationGracePeriodSeconds: 300
# How long a pod that is to stop goes on serving, while its endpoint is removed.
preStopDelaySeconds: 5

# For the Prometheus Operator.
serviceMonitor:
  enabled: false
  labels: {}

podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    type: RuntimeDefault
podAnnotations: {}
podLabels: {}
nodeSelector: {}
affinity: {}
tolerations: []
priorityClassName: ""
# For certificates, an aclfile or HYPERCACHE_USER_FILE.
extraEnv: []
extraVolumes: []
extraVolumeMounts: []

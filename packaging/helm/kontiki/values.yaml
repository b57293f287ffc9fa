# docs/operations/kubernetes.md says how to deploy and operate the cluster.

image:
  # The registry that you pushed the image to.
  repository: kontiki
  # The default is the chart's appVersion.
  tag: ""
  pullSecrets: []

# From 3 to 16. Remove a node from the cluster before you lower this.
replicas: 3

resources:
  requests: { cpu: "1", memory: 4Gi }
  limits: { memory: 4Gi }

# Any other key of docs/reference/configuration.md.
settings:
  # About half of the memory limit.
  engine-memory: 2GiB

storage:
  size: 20Gi
  # The default is the Kubernetes cluster's.
  className: ""

tls:
  # Without TLS, every pod that can reach the nodes can act as one of them.
  enabled: true
  # Secrets with ca.crt, tls.crt and tls.key. The defaults are NAME-tls and NAME-backup-tls.
  nodeSecret: ""
  backupSecret: ""
  # A CA issuer of cert-manager, such as { kind: Issuer, name: my-ca }, which then fills both Secrets.
  issuerRef: {}
  # More names under which clients dial the nodes, for that certificate.
  extraNames: []
  clusterDomain: cluster.local

zones:
  # Spread the pods evenly over the zones of the Kubernetes nodes.
  spread: false
  # Tell each node its zone. Kubernetes 1.35 and later label pods with it.
  assign: false

nodeSelector: {}
tolerations: []
podAnnotations: {}

# Continuous archiving, for point-in-time recovery. Set `location` or `claimName`.
archive:
  # A folder such as s3://bucket/archive.
  location: ""
  # A Secret with the object store's environment variables, such as AWS_ACCESS_KEY_ID.
  credentialsSecret: ""
  # An existing ReadWriteMany claim, which is mounted at /archive.
  claimName: ""
  retention: 7d
  fullInterval: 1d

backup:
  enabled: true
  schedule: "17 3 * * *"
  # A folder such as s3://bucket/backups, which gets one object per run. Without one, a volume
  # keeps the latest `keep` backups, and needs room for one more.
  location: ""
  keep: 7
  # A Secret with the object store's environment variables, such as AWS_ACCESS_KEY_ID.
  credentialsSecret: ""
  # What the restore job reads. The default is the archive, or else the volume, which is /data.
  restoreFrom: ""
  # The time to restore from a folder, such as 2027-01-02T10:46:28Z, or `latest`. That is the
  # default, except with `restoreFrom`, which then names one backup.
  restoreTo: ""
  storage:
    size: 40Gi
    className: ""

# A PodMonitor and the alert rules, for the Prometheus Operator.
monitoring:
  enabled: false
  # The labels by which your Prometheus selects them.
  labels: {}
  # A Secret with the username and password of a user who may run INFO.
  credentialsSecret: ""

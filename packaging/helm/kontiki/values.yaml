# docs/operations/kubernetes.md says how to deploy and operate the cluster.

image:
  # The registry that you pushed the image to.
  repository: kontiki
  # The default is the chart's appVersion.
  tag: ""
  pullSecrets: []

# At least 3. Nodes 1 to 3 found the cluster, and the others join it. Drain and remove the nodes that
# go before you lower this.
replicas: 3

# For how long a deleted pod keeps serving while a group needs it for its majority, because another
# node is down. An upgrade pauses meanwhile.
stopWaitSeconds: 86400

resources:
  requests: { cpu: "1", memory: 4Gi }
  limits: { memory: 4Gi }

# Any other key of docs/reference/configuration.md. By default `engine-memory` is at most half of
# the pod's memory limit, and at most 4GiB.
settings: {}
# Further variables of the nodes, as a container's `env` lists them.
extraEnv: []

# The resources of the jobs that back up, restore and recover.
jobResources: {}

# An existing service account for all pods, such as one with a cloud identity for the object store.
serviceAccountName: ""

# The service for clients.
service:
  type: ClusterIP
  annotations: {}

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
priorityClassName: ""
# These three apply to the nodes' pods. An affinity replaces the default, which prefers one pod for
# each machine.
affinity: {}
podLabels: {}
podAnnotations: {}

# Continuous archiving, for point-in-time recovery. Set `location` or `claimName`.
archive:
  # A folder such as s3://bucket/archive.
  location: ""
  # A Secret with the object store's environment variables, such as AWS_ACCESS_KEY_ID. Running nodes
  # follow changes to its values.
  credentialsSecret: ""
  # An existing ReadWriteMany claim, which is mounted at /archive.
  claimName: ""
  retention: 7d
  fullInterval: 1d

backup:
  enabled: true
  schedule: "17 3 * * *"
  # A folder such as s3://bucket/backups. Without one, the backups go to a volume.
  location: ""
  # The number of backups to keep. A volume needs room for one more.
  keep: 7
  # A Secret with the object store's environment variables, such as AWS_ACCESS_KEY_ID.
  credentialsSecret: ""
  # What the restore job reads. The default is the archive, or else `location`, or else the volume,
  # which is /data.
  restoreFrom: ""
  # The time to restore from a folder, such as 2027-01-02T10:46:28Z, or `latest`. That is the
  # default, except with `restoreFrom`, which then names one backup.
  restoreTo: ""
  storage:
    size: 40Gi
    className: ""

# The job that recovers from a lost quorum. It runs only if every node is in one of these lists.
recover:
  # The nodes whose volumes are intact. The first gets the new cluster.
  survivors: [1]
  # The nodes whose volumes are lost for good.
  lost: []

# A PodMonitor and the alert rules, for the Prometheus Operator.
monitoring:
  enabled: false
  # The labels by which your Prometheus selects them.
  labels: {}
  # A Secret with the username and password of a user who may run INFO.
  credentialsSecret: ""

# docs/start/kubernetes.md has examples. Each value that ends in `Secret` names a Secret that you create in the release's namespace.

image:
  # No image is published yet. Load yours into the cluster, or give its name in your registry.
  repository: ottla
  # The default is the chart's appVersion. `TAG@sha256:…` pins a digest.
  tag: ""
  # The default is IfNotPresent, but Never for the repository `ottla`, because Ottla owns that name in no registry.
  pullPolicy: ""
  # The names of Secrets.
  pullSecrets: []

# The name of the Service, and the beginning of all other names. The default is RELEASE-ottla, or RELEASE if that contains "ottla".
fullnameOverride: ""
clusterDomain: cluster.local
# The name that a single broker advertises: `service` or `pod`. The Service keeps its IP address when the pod is replaced.
# The default is `service`, but `pod` with tlsSecret, because the certificate may lack NAME.NAMESPACE.svc.
advertise: ""

# Both take Mi or Gi.
memory:
  # The container's request and limit, which also count the page cache.
  limit: 512Mi
  # The broker's memory.budget. The default is half of the limit.
  budget: ""
cpu:
  request: 100m
  limit: ""

# The volume of a single broker. Kubernetes refuses later changes of size and storageClass.
volume:
  size: 10Gi
  storageClass: ""
  # Your own PersistentVolumeClaim, instead of a new one.
  existingClaim: ""

# The bucket for the continuous backup of a single broker. The values mean the same as those of cluster.bucket.
backup:
  url: ""
  endpoint: ""
  region: ""
  account: ""
  googleKeySecret: { name: "", key: key.json }
  variablesSecret: { name: "" }
  instanceRole: false

# Whether a single broker runs without a volume, and each new pod restores the backup. It requests volume.size of its node's disk.
failover: false
# With failover under Argo CD, the chart cannot see the release. Repeat backup.url here if the release is new, or that backup is complete.
confirmedBackupUrl: ""

cluster:
  enabled: false
  brokers: 3
  database:
    # postgres://USER@HOST/DATABASE, without the password.
    url: ""
    passwordSecret: { name: "", key: password }
    # A whole URL, instead of `url`.
    urlSecret: { name: "", key: uri }
  bucket:
    # s3://BUCKET/PREFIX, gs://BUCKET/PREFIX or az://CONTAINER/PREFIX. Without it, Postgres keeps the records.
    url: ""
    # Another server than the provider's.
    endpoint: ""
    # For s3://.
    region: ""
    # For az://: the storage account.
    account: ""
    # For gs://: the JSON key of a service account.
    googleKeySecret: { name: "", key: key.json }
    # Each key becomes a variable, such as AWS_ACCESS_KEY_ID or AZURE_STORAGE_KEY.
    variablesSecret: { name: "" }
    # Whether brokers may ask the node's metadata service for credentials.
    instanceRole: false
  # With DoNotSchedule, a pod waits instead of unbalancing the zones. All nodes then need a zone.
  zoneSpread: ScheduleAnyway
  # The disruption budget: how many brokers may be down when Kubernetes drains nodes.
  maxUnavailable: 1

# A Secret with tls.crt and tls.key. It turns TLS on.
tlsSecret: { name: "" }
# The first password of the user admin. It turns logins and permissions on, and needs tlsSecret or allowClearText.
adminPasswordSecret: { name: "", key: password }
# The namespaces whose pods may connect, besides the release's own, or ["*"] for all. A NetworkPolicy keeps the others out.
# By default, a new installation without adminPasswordSecret admits only its own namespace, and an upgrade adds no policy.
allowedNamespaces: []
# Whether load balancers and node ports are allowed without adminPasswordSecret.
exposeWithoutPassword: false
# Whether passwords are allowed without tlsSecret, and plain HTTP is allowed beside tlsSecret.
allowClearText: false

# A second listener on port 9094, with a Service for each broker.
external:
  # The advertised name, which turns the listener on. {id} stands for the broker's id, here and in the annotations.
  host: ""
  # The advertised port, and that of the Services.
  port: 9094
  # Or ClusterIP, behind your own gateway.
  type: LoadBalancer
  annotations: {}

http:
  # More host names for the console and the registry, such as that of an Ingress.
  hosts: []
  # Whether the console, the metrics and the registry refuse plain HTTP. It needs tlsSecret. With adminPasswordSecret too, they always do.
  # With tlsSecret alone, set either this value or allowClearText.
  requireTls: false

registry:
  # Whether port 8081 serves the schema registry.
  enabled: false

mqtt:
  enabled: false
  # Each has a filter, a topic, and optionally a key.
  routes: []
  service:
    type: ClusterIP
    annotations: {}
  # In a cluster, HAProxy passes devices to the active broker.
  proxy:
    image: docker.io/library/haproxy:3.2-alpine
    replicas: 2
    # The memory limit of each replica follows from this number.
    connections: 15000

# Broker settings by name, such as `num.partitions: 6`.
settings: {}
# Settings from Secrets, such as `ssl.key.password: { name: keys, key: password }`.
secretSettings: {}
# Topics that the brokers create, such as `orders: { partitions: 6, retention.ms: 1d }`.
topics: {}
# Variables by name, such as `OTTLA_LOG: debug`.
env: {}
# The names of more Secrets. Their files are /secrets/NAME/KEY.
mountedSecrets: []

serviceAccount:
  # Your own account, instead of a new one.
  existingName: ""
  annotations: {}

# How long a start may take. After a crash, a single broker replays its write-ahead log.
startupSeconds: 600

# Kubernetes' own fields for the brokers' pods. MQTT's proxy gets the last four too.
podLabels: {}
podAnnotations: {}
affinity: {}
nodeSelector: {}
tolerations: []
priorityClassName: ""
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: { type: RuntimeDefault }

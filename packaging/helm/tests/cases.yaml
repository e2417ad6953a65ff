# Each case has the chart's values, and the settings and variables that its last broker must get. The namespace is 123.
single:
  values: {}
  settings:
    advertise: INTERNAL://ottla.123.svc:9092
    data: /var/lib/ottla
    http.security: none
    memory.budget: 268435456
    node.id: 0
pod:
  values: { advertise: pod }
  settings: { advertise: "INTERNAL://ottla-0.ottla-headless.123.svc:9092" }
tls-with-service:
  values: { advertise: service, tlsSecret: { name: tls }, allowClearText: true }
  settings: { advertise: "INTERNAL://ottla.123.svc:9092", http.security: none }
tls-on-every-port:
  values: { tlsSecret: { name: tls }, http: { requireTls: true } }
  settings: { http.security: encrypted }
tls-with-own-http-security:
  values: { tlsSecret: { name: tls }, settings: { http.security: tls } }
  settings: { http.security: tls }
passwords-without-tls:
  values: { adminPasswordSecret: { name: admin }, mqtt: { enabled: true }, allowClearText: true }
  settings: { http.security: password, mqtt.listen: "SASL_PLAINTEXT://:1883" }
tls-on-every-port-with-users:
  values: { tlsSecret: { name: tls }, http: { requireTls: true }, adminPasswordSecret: { name: admin } }
  settings: { http.security: tls }
text:
  values:
    fullnameOverride: "no"
    image: { tag: "1.10", pullSecrets: ["1"] }
    memory: { limit: 1.5Gi, budget: 1Gi }
    cpu: { request: 0.5, limit: 2 }
    volume: { existingClaim: "2" }
    tlsSecret: { name: "true" }
    mqtt: { enabled: true, service: { type: LoadBalancer } }
    exposeWithoutPassword: true
    http: { requireTls: true }
    tolerations: [{ key: brokers, operator: Exists }]
    nodeSelector: { fast: "true" }
    env: { TEXT: &text "a \"b\" 'c' \\n $(POD_NAME) $$ {{ .d }} #e: é😀\x7f\x85\u2028\t\r\n---\n[f]", NUMBER: 10000000, FLAG: false }
    settings:
      sasl.oauthbearer.expected.issuer: *text
      auto.create.topics.enable: false
      log.retention.bytes: 9007199254740991
      log.retention.ms: "9223372036854775807"
      log.cleaner.min.cleanable.ratio: 0.25
      max.connections: 2000000
      max.connections.per.ip: 1000
      num: { partitions: 6 }
      super.users: ["User:CN=a,O=b", "User:c"]
    topics: { orders.eu: { retention.ms: 604800000, cleanup.policy: [compact, delete] } }
  settings:
    advertise: INTERNAL://no-0.no-headless.123.svc:9092
    sasl.oauthbearer.expected.issuer: *text
    auto.create.topics.enable: false
    log.retention.bytes: 9007199254740991
    log.retention.ms: 9223372036854775807
    log.cleaner.min.cleanable.ratio: 0.25
    max.connections: 2000000
    memory.budget: 1073741824
    mqtt.listen: SSL://:8883
    num.partitions: 6
    super.users: User:CN=a,O=b;User:c
  variables: { TEXT: *text, NUMBER: "10000000", FLAG: "false" }
postgres:
  values:
    cluster: { enabled: true, brokers: 2, database: &database { urlSecret: { name: postgres } } }
    adminPasswordSecret: { name: admin }
    allowClearText: true
    # Helm removes a value that the user leaves empty.
    <<: { backup: null, settings: null, secretSettings: null, topics: null, env: null, podLabels: null, podAnnotations: null, affinity: null, mountedSecrets: null, allowedNamespaces: null }
  settings: { node.id: 1, broker.rack: zone-b, http.security: password }
  variables: { OTTLA_SET_CLUSTER_DATABASE: "postgres://ottla@127.0.0.1/ottla", OTTLA_SET_CLUSTER_BUCKET: null }
google:
  values:
    cluster: { enabled: true, database: *database, bucket: { url: "gs://events/a", googleKeySecret: { name: google } } }
  settings: { cluster.bucket: "gs://events/a", cluster.bucket.instance.role: false }
  variables: { GOOGLE_APPLICATION_CREDENTIALS: /secrets/google/key.json }
azure:
  values:
    cluster: { enabled: true, database: *database, bucket: { url: "az://events/a", account: shop, endpoint: "http://127.0.0.1:1" } }
    podLabels: { azure.workload.identity/use: "true" }
    serviceAccount: { annotations: { azure.workload.identity/client-id: "1" } }
  settings: { cluster.bucket: "az://events/a" }
  variables: { AZURE_STORAGE_ACCOUNT: shop, AZURE_STORAGE_ENDPOINT: "http://127.0.0.1:1" }
backup:
  values:
    backup: { url: "gs://backups/a", googleKeySecret: { name: google } }
    settings: { bucket.restore: true }
  settings: { bucket.url: "gs://backups/a", bucket.restore: true, cluster.bucket: null }
  variables: { GOOGLE_APPLICATION_CREDENTIALS: /secrets/google/key.json }
failover:
  values: { failover: true, backup: { url: "s3://backups/a" }, tlsSecret: { name: tls }, allowClearText: true, mqtt: { enabled: true } }
  settings: { bucket.url: "s3://backups/a", bucket.failover: true, node.id: 0, advertise: "INTERNAL://ottla.123.svc:9092" }
proxy:
  values: { cluster: { enabled: true, database: *database }, mqtt: { enabled: true } }
  settings: { mqtt.listen: "PLAINTEXT://:1883" }
# These cases take all examples of docs/start/kubernetes.md and docs/reference/containers.md together, except one value.
manual-single:
  manual_without: cluster
  settings: { mqtt.listen: "SASL_SSL://:8883" }
manual-cluster:
  manual_without: mqtt
  settings:
    advertise: INTERNAL://ottla-2.ottla-headless.123.svc:9092,EXTERNAL://kafka-2.example.com:9094
    cluster.bucket: s3://events/production
    http.security: tls
    listener.security.protocol.map: INTERNAL:SASL_SSL,EXTERNAL:SASL_SSL
    log.retention.ms: 604800000
    memory.budget: 1073741824
    registry.listen: ":8081"
    ssl.key.location: /secrets/ottla-tls/tls.key
  variables: { AWS_REGION: eu-west-1, PGPASSFILE: /secrets/postgres/password, OTTLA_SET_ADMIN_PASSWORD: first-password }

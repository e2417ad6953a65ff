# A part of Helm's message, and the values that must cause it.
replicas: { replicas: 3 }
s3|gs|az: { cluster: { bucket: { url: events } } }
set fullnameOverride: { fullnameOverride: a.b }
already sets app.kubernetes.io/name: { podLabels: { app.kubernetes.io/name: a } }
cannot change the account: { serviceAccount: { existingName: a, annotations: { b: c } } }
write it like 512Mi: { memory: { limit: 512m } }
at least 128Mi: { memory: { limit: 64Mi } }
between 32Mi and 384Mi: { memory: { budget: 385Mi } }
need cluster.enabled=true: { cluster: { brokers: 5 } }
exactly one of: { cluster: { enabled: true } }
has a password: { cluster: { enabled: true, database: { url: "postgres://a:b@db/c" } } }
uses no volume: { cluster: &cluster { enabled: true, database: { url: "postgres://a@db:5432/c" } }, volume: { existingClaim: a } }
cluster.bucket.url is missing: { cluster: { <<: *cluster, bucket: { variablesSecret: { name: a } } } }
backup is for a single broker: { cluster: *cluster, backup: { url: "s3://a" } }
single broker with backup.url: { failover: true }
on the node's disk: { failover: true, backup: { url: "s3://a" }, volume: { existingClaim: a } }
each pod has another name: { failover: true, backup: { url: "s3://a" }, advertise: pod }
failover restores by itself: { failover: true, backup: { url: "s3://a" }, settings: { bucket.restore: true } }
and bucket.restore.at: { failover: true, backup: { url: "s3://a" }, settings: { bucket: { restore.at: 1 } } }
needs conditional writes: { failover: true, backup: { url: "s3://a" }, settings: { bucket.unfenced: "true" } }
derives it from failover: { settings: { bucket.failover: true } }
backup.url is missing: { backup: { variablesSecret: { name: a } } }
region needs: { cluster: { <<: *cluster, bucket: { url: "gs://a", region: b } } }
needs cluster.bucket.account: { cluster: { <<: *cluster, bucket: { url: "az://a" } } }
external.host needs {id}: { cluster: *cluster, external: { host: a } }
would need no password: { mqtt: { enabled: true, service: { type: NodePort } } }
requireTls needs tlsSecret.name: { http: { requireTls: true } }
passwords would cross: { adminPasswordSecret: { name: admin } }
network in clear text: { settings: { listener.security.protocol.map: "INTERNAL:SASL_SSL" } }
allowClearText=true to keep clients without TLS: { mqtt: { enabled: true }, settings: { authorizer.class.name: a } }
would also answer without TLS: { tlsSecret: { name: tls } }
needs mqtt.enabled: { mqtt: { routes: [{ filter: a, topic: b }] } }
remove memory.budget: { settings: { memory: { budget: 1GiB } } }
use secretSettings: { settings: { ssl.key.password: a } }
given twice: { settings: { num.partitions: 1, num: { partitions: 2 } } }
put this number in quotes: { topics: { a: { retention.ms: 9007199254740993 } } }
is a setting: { env: { OTTLA_SET_MEMORY: 1GiB } }
already sets this variable: { env: { TMPDIR: /a } }
needs its own name: { advertise: service, cluster: { enabled: true, database: { urlSecret: { name: postgres } } } }

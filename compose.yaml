# `docker compose up` builds Ottla from source, and starts the broker of packaging/compose.yaml.
# `docker compose build kafka` builds the image localhost/ottla-kafka, which replaces Kafka's images in your own Compose files.
include:
  - path: [packaging/compose.yaml, packaging/from-source.yaml]

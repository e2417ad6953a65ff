# The compose.yaml in the repository's root adds these builds to packaging/compose.yaml.
services:
  ottla:
    build: &build
      context: ..
      dockerfile: packaging/image/Dockerfile
      target: ottla
      args: { BINARY: source }

  kafka:
    image: localhost/ottla-kafka
    pull_policy: never
    # The profile keeps `docker compose up` from starting a second broker.
    profiles: [kafka]
    build:
      <<: *build
      target: kafka
      # Some Testcontainers modules read the tag as a version of Confluent's image.
      tags: ["localhost/ottla-kafka:8.0.0"]

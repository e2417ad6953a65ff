# Three brokers over Postgres and an S3 server, to try a cluster on one machine. docs/run/cluster.md explains it.
# Programs on the host connect to localhost:9092 to 9094, and other services to ottla-1:19092 to ottla-3:19092.
# Postgres and the S3 server exist once here, and the passwords are public. Do not keep real data in it.
# With METRICS_SECURITY=none, other services can scrape http://ottla-1:9080/metrics, and likewise the other brokers.
# With REGISTRY_SECURITY=none, they can use the schema registry at http://ottla-1:8081.
x-broker: &broker
  # Ottla owns no name in any registry, so a pull could fetch a stranger's image.
  image: ottla
  pull_policy: never
  restart: on-failure
  environment: &settings
    # The health check and the commands in a container find its broker through variables. They cannot see the flags of `serve`.
    OTTLA_SET_LISTENERS: HOST://:9092,SERVICES://:19092
    OTTLA_SET_LISTENER_SECURITY_PROTOCOL_MAP: HOST:PLAINTEXT,SERVICES:PLAINTEXT
    OTTLA_SET_CLUSTER_DATABASE: postgres://ottla:example@postgres/ottla?sslmode=disable
    OTTLA_SET_CLUSTER_BUCKET: s3://ottla/example
    OTTLA_SET_DEFAULT_REPLICATION_FACTOR: "3"
    OTTLA_SET_METRICS_SECURITY: ${METRICS_SECURITY:-tls}
    OTTLA_SET_REGISTRY_LISTEN: ":8081"
    OTTLA_SET_REGISTRY_SECURITY: ${REGISTRY_SECURITY:-tls}
    AWS_ENDPOINT_URL: http://s3:9000
    # Docker passes the proxy of its client to each container.
    NO_PROXY: s3
    no_proxy: s3
    AWS_ACCESS_KEY_ID: example
    AWS_SECRET_ACCESS_KEY: example-secret
  depends_on:
    postgres:
      condition: service_healthy
    s3:
      condition: service_healthy

services:
  ottla-1:
    <<: *broker
    command: serve --node-id 1 --zone a
    environment:
      <<: *settings
      OTTLA_SET_ADVERTISE: HOST://localhost:9092,SERVICES://ottla-1:19092
    ports: ["127.0.0.1:9092:9092"]
  ottla-2:
    <<: *broker
    command: serve --node-id 2 --zone b
    environment:
      <<: *settings
      OTTLA_SET_ADVERTISE: HOST://localhost:9093,SERVICES://ottla-2:19092
    ports: ["127.0.0.1:9093:9092"]
  ottla-3:
    <<: *broker
    command: serve --node-id 3 --zone c
    environment:
      <<: *settings
      OTTLA_SET_ADVERTISE: HOST://localhost:9094,SERVICES://ottla-3:19092
    ports: ["127.0.0.1:9094:9092"]

  postgres:
    image: postgres:17
    environment:
      POSTGRES_USER: ottla
      POSTGRES_PASSWORD: example
    healthcheck:
      test: pg_isready --host 127.0.0.1
      interval: 1s
      retries: 60
    volumes: ["postgres:/var/lib/postgresql/data"]

  s3:
    image: quay.io/minio/minio:RELEASE.2025-01-20T14-49-07Z
    # MinIO takes a directory for a bucket.
    entrypoint: sh -c 'mkdir -p /data/ottla && exec minio server /data'
    environment:
      MINIO_ROOT_USER: example
      MINIO_ROOT_PASSWORD: example-secret
    healthcheck:
      test: mc ready local
      interval: 1s
      retries: 60
    volumes: ["s3:/data"]

volumes:
  postgres:
  s3:

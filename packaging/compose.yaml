# A broker with two topics. Programs on the host connect to localhost:9092, and other services to ottla:9092.
# docs/start/containers.md says how to build the image. `content` needs Docker Compose 2.23.1 or later.
services:
  ottla:
    # Ottla owns no name in any registry, so a pull could fetch a stranger's image.
    image: ottla
    pull_policy: never
    ports:
      # The broker asks for no password, so only this machine may reach it.
      - "127.0.0.1:9092:9092"
      - "127.0.0.1:9080:9080"
    volumes:
      - data:/var/lib/ottla
    configs:
      - source: ottla
        target: /etc/ottla/ottla.toml

configs:
  ottla:
    content: |
      # The console at http://localhost:9080 is as open as the broker.
      "http.security" = "none"
      # Other services use http://ottla:9080/metrics, and the schema registry at http://ottla:8081.
      "metrics.security" = "none"
      "registry.security" = "none"
      "registry.listen" = ":8081"

      [topics.orders]
      partitions = 6

      [topics.logs]
      retention.ms = 86_400_000

volumes:
  data:

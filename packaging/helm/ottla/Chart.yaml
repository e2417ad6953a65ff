apiVersion: v2
name: ottla
description: A Kafka-compatible broker, alone on a volume or as a cluster over Postgres
version: 0.8.0
appVersion: "0.8.0"
# A broker's id comes from the label apps.kubernetes.io/pod-index.
kubeVersion: ">=1.28.0-0"

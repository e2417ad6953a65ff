"""create.py ADDR TOPIC VIEW: creates an ordered topic with kafka-python."""
import sys

from kafka.admin import KafkaAdminClient, NewTopic

address, topic, view = sys.argv[1:]
KafkaAdminClient(bootstrap_servers=address).create_topics([NewTopic(topic, 3, 1, topic_configs={"order.view": view})])

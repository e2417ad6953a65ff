"""worker.py ADDRESS QUEUE: a worker with librdkafka's defaults, whose jobs take a second."""
import sys
import time

from confluent_kafka import ShareConsumer

consumer = ShareConsumer({"bootstrap.servers": sys.argv[1], "group.id": sys.argv[2]})
consumer.subscribe([sys.argv[2]])
while True:
    for job in consumer.poll(1):
        time.sleep(1)
        print((job.value() or b"").decode(), flush=True)

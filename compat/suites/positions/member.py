"""A consumer that uses librdkafka. trial.py describes the arguments and the output."""
import os
import select
import sys

from confluent_kafka import Consumer, KafkaError, KafkaException, TopicPartition

SETTINGS = {"id": "client.id", "protocol": "group.protocol", "reset": "auto.offset.reset", "commit": "enable.auto.commit",
            "refresh": "topic.metadata.refresh.interval.ms"}
VALUES = {"no": "false", "none": "error"}


def main(address: str, group: str, names: str, *words: str) -> None:
    topics, options = names.split(","), dict(it.split("=") for it in words)
    settings = {SETTINGS[name]: VALUES.get(value, value) for name, value in options.items() if name in SETTINGS}
    if os.environ.get("POSITIONS_TRACE"):
        settings["debug"] = "protocol,consumer,topic"
    # The event at the end of a partition changes no request.
    consumer = Consumer({"bootstrap.servers": address, "group.id": group, "enable.partition.eof": True} | settings)
    if "join" not in options:
        consumer.subscribe(topics)
    while True:
        for record in consumer.consume(1000, 0.1):
            error = record.error()
            if not error:
                print("record", record.key().decode())
            elif error.code() == KafkaError._PARTITION_EOF:
                print("ready", record.topic(), record.partition())
            else:
                print("error", error)
        if "ends" in options:
            try:
                print("end", consumer.get_watermark_offsets(TopicPartition(topics[0], 0), 30)[1])
            except KafkaException as failure:
                print("error", failure)
        sys.stdout.flush()
        if select.select([sys.stdin], [], [], 0)[0]:
            if not sys.stdin.readline():
                break
            consumer.seek(TopicPartition(topics[0], 0, 1_000_000))
            print("sought")
    consumer.close()


if __name__ == "__main__":
    main(*sys.argv[1:])

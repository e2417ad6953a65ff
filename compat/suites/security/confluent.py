"""The driver for confluent-kafka, which is librdkafka. check.py describes its variables."""
from __future__ import annotations

import os
import sys
import time
from os import environ

from confluent_kafka import Consumer, KafkaError, Producer


def settings() -> dict[str, object]:
    protocol = ("SASL_" if environ["MECHANISM"] else "") + ("SSL" if environ["CA"] else "PLAINTEXT")
    variables = {"bootstrap.servers": "ADDRESS", "ssl.ca.location": "CA", "ssl.certificate.location": "CERTIFICATE",
                 "ssl.key.location": "KEY", "sasl.mechanism": "MECHANISM"}
    chosen: dict[str, object] = {name: environ[variable] for name, variable in variables.items() if environ[variable]}
    if environ["MECHANISM"] == "OAUTHBEARER":
        chosen["oauth_cb"] = lambda _: (environ["SECRET"], time.time() + 3600)
    elif environ["MECHANISM"]:
        chosen |= {"sasl.username": environ["LOGIN"], "sasl.password": environ["SECRET"]}
    return {**chosen, "security.protocol": protocol, "error_cb": exit_on}


def produce() -> None:
    producer = Producer(settings())
    for number in range(int(environ["COUNT"])):
        producer.produce(environ["TOPIC"], str(number), on_delivery=lambda error, _: exit_on(error))
        producer.flush()
        time.sleep(int(environ["PAUSE_MS"]) / 1000)


def consume() -> None:
    consumer = Consumer({**settings(), "group.id": environ["GROUP"], "auto.offset.reset": "earliest"})
    consumer.subscribe([environ["TOPIC"]])
    for _ in range(int(environ["COUNT"])):
        message = consumer.poll()
        exit_on(message.error())
        print(message.value().decode())
    consumer.close()


def exit_on(error: KafkaError | None) -> None:
    if error:
        print(error, file=sys.stderr, flush=True)
        os._exit(1)  # An orderly exit would wait for the library's retries.


if __name__ == "__main__":
    {"produce": produce, "consume": consume}[environ["ACTION"]]()

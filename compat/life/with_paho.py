"""The driver for MQTT devices, with QoS 1 and persistent sessions. An MQTT topic stands for a partition. hosts/ledger.py describes the rest."""
from __future__ import annotations

import itertools
import os
import threading
import time
from queue import SimpleQueue

from paho.mqtt.client import Client
from paho.mqtt.enums import CallbackAPIVersion

TOPIC, PARTITIONS = os.environ["TOPIC"], int(os.environ["PARTITIONS"])


def report(event: str, partition: int, value: str) -> None:
    os.write(1, f"{event} {partition} {value}\n".encode())


def connect(client: Client) -> None:
    host, port = os.environ["BOOTSTRAP"].split(":")
    client.connect_async(host, int(port))
    client.loop_start()


def publish(index: int) -> None:
    client = Client(CallbackAPIVersion.VERSION2, f"device-{index}", clean_session=False)
    acknowledged: SimpleQueue[int] = SimpleQueue()
    client.on_publish = lambda _client, _data, packet_id, _code, _properties: acknowledged.put(packet_id)
    connect(client)
    numbers: dict[int, int] = {}
    for number in itertools.count():
        numbers[client.publish(f"{TOPIC}/{number % PARTITIONS}", f"{index}-{number}", qos=1).mid] = number
        time.sleep(1 / PARTITIONS)
        while not acknowledged.empty():
            written = numbers.pop(acknowledged.get())
            report("written", written % PARTITIONS, f"{index}-{written}")


subscriber, subscribed = Client(CallbackAPIVersion.VERSION2, "subscriber", clean_session=False), threading.Event()
# It subscribes only once, so it gets nothing more if a broker loses its session.
subscriber.on_connect = lambda *_: subscribed.is_set() or subscriber.subscribe(f"{TOPIC}/+", qos=1)
subscriber.on_subscribe = lambda *_: subscribed.set()
subscriber.on_message = lambda _client, _data, message: report("read", int(message.topic.rpartition("/")[2]), message.payload.decode())
connect(subscriber)
subscribed.wait()
for device in range(int(os.environ["PRODUCERS"])):
    threading.Thread(target=publish, args=(device,)).start()

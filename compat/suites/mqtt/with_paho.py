"""The adapter for paho-mqtt. adapter.py describes the commands."""
import queue
from typing import Any

from adapter import PROPERTIES, Fields, encode, say, serve
from paho.mqtt import client as mqtt
from paho.mqtt.packettypes import PacketTypes
from paho.mqtt.properties import Properties

clients: dict[str, Any] = {}


def new_client(id: str, version: int, keep: bool, websocket: bool = False) -> Any:
    return mqtt.Client(mqtt.CallbackAPIVersion.VERSION2, id, protocol=version, clean_session=None if version == 5 else not keep,
                       transport="websockets" if websocket else "tcp")


def start(client: Any, port: int, keep: bool, filters: list[str], qos: int) -> None:
    """Connects and subscribes. The client reconnects by itself, but does not subscribe again."""
    answers: queue.Queue[list[Any]] = queue.Queue()
    client.on_connect = lambda _client, _data, _flags, reason, _properties: answers.put([reason])
    client.on_subscribe = lambda _client, _data, _id, reasons, _properties: answers.put(reasons)

    def wait() -> None:
        for reason in answers.get(timeout=10):
            if reason.is_failure:
                client.loop_stop()
                raise ConnectionError(str(reason))

    options = {}
    if client.protocol == 5:
        properties = Properties(PacketTypes.CONNECT)
        properties.SessionExpiryInterval = 600 if keep else 0
        options = {"clean_start": not keep, "properties": properties}
    client.connect("127.0.0.1", port, **options)
    client.loop_start()
    wait()
    if filters:
        client.subscribe([(each, qos) for each in filters])
        wait()


def received(id: str, message: Any) -> None:
    fields = {"id": id, "topic": message.topic, "payload": message.payload.decode(), "qos": message.qos, "retain": int(message.retain)}
    found = vars(message.properties) if message.properties else {}
    if "ContentType" in found:
        fields |= {
            "type": found["ContentType"], "response": found.get("ResponseTopic"), "correlation": found.get("CorrelationData", b"").decode(),
            "utf8": found.get("PayloadFormatIndicator"), "expiry": found.get("MessageExpiryInterval"),
            "user": " ".join(map(":".join, found.get("UserProperty", []))),
        }
    say(encode("message", fields))


def connect(fields: Fields) -> None:
    client = clients[fields["id"]] = new_client(fields["id"], int(fields["version"]), "keep" in fields, "websocket" in fields)
    client.on_message = lambda _client, _data, message: received(fields["id"], message)
    if "user" in fields:
        client.username_pw_set(fields["user"], fields["password"])
    if "ca" in fields:
        client.tls_set(fields["ca"])
    if "will" in fields:
        client.will_set(fields["will"], "gone", qos=1)
    start(client, int(fields["port"]), "keep" in fields, [each for each in fields["filters"].split(",") if each], int(fields["qos"]))


def publish(fields: Fields) -> None:
    properties = None
    if "properties" in fields:
        properties = Properties(PacketTypes.PUBLISH)
        properties.ContentType, properties.ResponseTopic = PROPERTIES["type"], PROPERTIES["response"]
        properties.CorrelationData = PROPERTIES["correlation"].encode()
        properties.PayloadFormatIndicator, properties.MessageExpiryInterval = 1, 600
        properties.UserProperty = [tuple(pair.split(":")) for pair in PROPERTIES["user"].split()]
    client, payloads = clients[fields["id"]], fields["payloads"].split(",")
    for sent in [client.publish(fields["topic"], payload, int(fields["qos"]), "retain" in fields, properties) for payload in payloads]:
        sent.wait_for_publish()


def disconnect(fields: Fields) -> None:
    client = clients.pop(fields["id"])
    client.disconnect()
    client.loop_stop()


if __name__ == "__main__":
    serve(connect=connect, publish=publish, disconnect=disconnect)

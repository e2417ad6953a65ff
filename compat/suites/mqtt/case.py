"""The connections of one check, and the comparisons that checks share."""
import re

from adapter import Adapter, Fields, Refused
from brokers import Broker


class Case:
    """One check's view of the client. Its client ids and topics begin with a prefix of its own."""

    def __init__(self, broker: Broker, adapter: Adapter, command: list[str], version: int, prefix: str, websocket: bool) -> None:
        self.broker, self.adapter, self.command, self.version, self.prefix = broker, adapter, command, version, prefix
        self.websocket, self.ports = websocket, broker.websocket_ports if websocket else broker.ports
        self.connected: dict[str, object] = {}  # the port of each connection, by name

    def topic(self, name: str) -> str:
        return f"{self.prefix}/{name}"

    def connect(self, name: str, *filters: str, **options: object) -> None:
        share = "$share/group/" if options.pop("shared", False) else ""
        defaults = {"port": self.ports.open, "qos": 1, "filters": ",".join(share + self.topic(each) for each in filters)}
        if self.websocket:
            defaults["websocket"] = 1
        self.adapter.call("connect", id=self.prefix + name, version=self.version, **{**defaults, **options})
        self.connected[name] = options.get("port", self.ports.open)

    def expect_refusal(self, name: str, **options: object) -> None:
        """The broker must refuse this connection as not authorized."""
        try:
            self.connect(name, **options)
        except Refused as error:
            assert re.search("not.authori[sz]ed|bad.user.?name", str(error), re.I), error
        else:
            raise AssertionError(f"the broker accepted the client {name!r}")

    def disconnect(self, name: str) -> None:
        del self.connected[name]
        self.adapter.call("disconnect", id=self.prefix + name)

    def publish(self, topic: str, *payloads: str, qos: int = 1, by: str = "pub", **options: object) -> None:
        if by not in self.connected:
            self.connect(by)
        self.adapter.call("publish", id=self.prefix + by, topic=self.topic(topic), payloads=",".join(payloads), qos=qos, **options)

    def expect(self, name: str, payloads: list[str], **fields: object) -> list[Fields]:
        messages = self.adapter.take(len(payloads), self.prefix + name)
        same([message["payload"] for message in messages], payloads)
        for message in messages:
            same({field: message.get(field) for field in fields}, {field: str(value) for field, value in fields.items()})
        return messages


def same(got: object, wanted: object) -> None:
    assert got == wanted, f"got {str(got)[:200]}, want {str(wanted)[:200]}"


def numbers(count: int) -> list[str]:
    return [str(number) for number in range(count)]

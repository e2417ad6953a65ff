"""check.py CLIENT ADAPTER…: runs the checks of one client against a broker of its own. Without ADAPTER, it prints their names.

To show that a message does not arrive, a check publishes a later one that must.
"""
import os
import re
import signal
import sys
import tempfile
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path

from adapter import PROPERTIES, Adapter, Fields, Refused
from brokers import PASSWORD, USER, Broker, run

BROKER = os.environ["MQTT_BROKER"]
VERSIONS = {3: "3.1", 4: "3.1.1", 5: "5"}
CLIENTS = {"mosquitto": (3, 4, 5), "paho-mqtt": (3, 4, 5), "MQTT.js": (3, 4, 5), "HiveMQ": (4, 5), "paho.golang": (5,)}


class Case:
    """One check's view of the client. Its client ids and topics begin with a prefix of its own."""

    def __init__(self, broker: Broker, adapter: Adapter, command: list[str], version: int, prefix: str) -> None:
        self.broker, self.adapter, self.command, self.version, self.prefix = broker, adapter, command, version, prefix
        self.connected: list[str] = []

    def topic(self, name: str) -> str:
        return f"{self.prefix}/{name}"

    def connect(self, name: str, *filters: str, **options: object) -> None:
        share = "$share/group/" if options.pop("shared", False) else ""
        defaults = {"port": self.broker.open_port, "qos": 1, "filters": ",".join(share + self.topic(each) for each in filters)}
        self.adapter.call("connect", id=self.prefix + name, version=self.version, **{**defaults, **options})
        self.connected.append(name)

    def disconnect(self, name: str) -> None:
        self.connected.remove(name)
        self.adapter.call("disconnect", id=self.prefix + name)

    def publish(self, topic: str, *payloads: str, qos: int = 1, **options: object) -> None:
        if "pub" not in self.connected:
            self.connect("pub")
        self.adapter.call("publish", id=self.prefix + "pub", topic=self.topic(topic), payloads=",".join(payloads), qos=qos, **options)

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


def in_order(case: Case, qos: int) -> None:
    case.connect("sub", "t", qos=2)
    case.publish("t", *numbers(200), qos=qos)
    case.expect("sub", numbers(200), qos=qos, topic=case.topic("t"), retain=0)


def wildcards(case: Case) -> None:
    case.connect("plus", "a/+/c")
    case.connect("hash", "a/#")
    for topic in ("a", "ab", "a/b", "a/b/c/d", "a//c", "b/b/c", "a/b/c"):
        case.publish(topic, topic)
    case.expect("plus", ["a//c", "a/b/c"])
    case.expect("hash", ["a", "a/b", "a/b/c/d", "a//c", "a/b/c"])


def retained(case: Case) -> None:
    case.publish("t", "old", "new", retain=1)
    case.connect("first", "#")
    case.expect("first", ["new"], retain=1, topic=case.topic("t"))
    case.publish("t", "", retain=1)
    case.expect("first", [""], retain=0)
    case.connect("second", "#")
    case.publish("t", "end")
    case.expect("second", ["end"], retain=0)


def will(case: Case) -> None:
    case.connect("sub", "wills/+")
    case.connect("polite", will=case.topic("wills/polite"))
    case.disconnect("polite")
    victim = Adapter(case.command)
    try:
        Case(case.broker, victim, case.command, case.version, case.prefix).connect("killed", "t", will=case.topic("wills/killed"))
    finally:
        victim.kill()
    case.expect("sub", ["gone"], topic=case.topic("wills/killed"), qos=1)


def persistent_session(case: Case) -> None:
    case.connect("sub", "t", qos=2, keep=1)
    case.disconnect("sub")
    case.publish("t", *numbers(50), qos=2)
    case.connect("sub", keep=1)
    case.expect("sub", numbers(50), qos=2)
    case.disconnect("sub")
    case.publish("t", "discarded")
    case.connect("sub", "end")
    case.publish("t", "not subscribed")
    case.publish("end", "end")
    case.expect("sub", ["end"])


def shared_subscription(case: Case) -> None:
    for member in "ab":
        case.connect(member, "t", shared=True)
    case.publish("t", *numbers(40))
    messages = case.adapter.take(40, case.prefix + "a", case.prefix + "b")
    same(sorted(int(message["payload"]) for message in messages), list(range(40)))
    same(len({message["id"] for message in messages}), 2)


def properties(case: Case) -> None:
    case.connect("sub", "t")
    case.publish("t", "x", properties=1)
    [message] = case.expect("sub", ["x"], **PROPERTIES)
    assert 570 <= int(message["expiry"]) <= 600, f"the expiry is {message['expiry']}"


def password(case: Case, tls: bool) -> None:
    listener = {"port": case.broker.tls_port, "ca": case.broker.ca} if tls else {"port": case.broker.password_port}
    case.connect("sub", "t", user=USER, password=PASSWORD, **listener)
    case.connect("pub", user=USER, password=PASSWORD, **listener)
    case.publish("t", "x")
    case.expect("sub", ["x"])
    try:
        case.connect("wrong", user=USER, password="wrong", **listener)
    except Refused as error:
        assert re.search("not.authori[sz]ed|bad.user.?name", str(error), re.I), error
    else:
        raise AssertionError("the broker accepted a wrong password")


def to_kcat(case: Case) -> None:
    case.publish("t", "21.5")
    same(case.broker.records(case.topic("t"), "%s %h"), ["21.5 mqtt.qos=1"])
    if case.version == 5:
        case.publish("p", "x", properties=1)
        [headers] = case.broker.records(case.topic("p"), "%h")
        wanted = {"content-type=text/plain", "mqtt.response.topic=answers/7", "mqtt.correlation=c-17", "mqtt.utf8=true", "b=1", "a=2"}
        same(wanted - set(headers.split(",")), set())


def from_kcat(case: Case) -> None:
    case.connect("sub", "t", qos=2)
    records = "".join(f"{case.topic('t')} {number}\n" for number in numbers(50))
    run("kcat", "-b", case.broker.kafka, "-P", "-t", "mqtt", "-K", " ", "-z", "lz4", "-H", "content-type=text/csv", "-H", "unit=K", stdin=records)
    case.expect("sub", numbers(50), qos=2, **({"type": "text/csv", "user": "unit:K"} if case.version == 5 else {}))


def through_kills(case: Case, qos: int) -> None:
    import kills  # It needs paho-mqtt, which the checks of other clients do not have.

    kills.stream(case.broker, case.version, qos, case.prefix)


def checks(client: str, version: int) -> dict[str, Callable[[Case], None]]:
    found: dict[str, Callable[[Case], None]] = {f"QoS {qos} in order": partial(in_order, qos=qos) for qos in range(3)}
    found |= {"wildcards": wildcards, "retained": retained, "will": will, "persistent session": persistent_session}
    found |= {"shared subscription": shared_subscription, "password": partial(password, tls=False), "TLS": partial(password, tls=True)}
    if version == 5:
        found["properties"] = properties
    if BROKER == "ottla":
        found |= {"to kcat": to_kcat, "from kcat": from_kcat}
        if client == "paho-mqtt":
            found |= {f"QoS {qos} through kills": partial(through_kills, qos=qos) for qos in (1, 2)}
    return found


def report(name: str, action: Callable[[], None]) -> bool:
    start, failure = time.monotonic(), ""
    try:
        action()
    except Exception as error:
        failure = f": {type(error).__name__}: {' '.join(str(error).split())}"
    print(f"{'FAIL' if failure else 'PASS'} {time.monotonic() - start:.2f} {name}{failure}", flush=True)
    return not failure


def perform(check: Callable[[Case], None], case: Case) -> None:
    check(case)
    for name in list(case.connected):
        case.disconnect(name)


def main(client: str, command: list[str]) -> None:
    named = [(f"mqtt: {client}, MQTT {VERSIONS[version]}: {name}", version, check)
             for version in CLIENTS[client] for name, check in checks(client, version).items()]
    wanted = [entry for entry in named if re.search(os.environ.get("ONLY", ""), entry[0])]
    if not command:
        print(*(name for name, _, _ in wanted), sep="\n")
        return
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    with tempfile.TemporaryDirectory() as directory:
        broker = Broker(BROKER, Path(directory))
        broker.start()
        adapter = Adapter(command)
        try:
            for number, (name, version, check) in enumerate(wanted):
                if not report(name, partial(perform, check, Case(broker, adapter, command, version, f"c{number}"))):
                    adapter.kill()  # A late answer must not reach the next check.
                    adapter = Adapter(command)
            report(f"mqtt: {client}: the broker stops in order", broker.stop)
        finally:
            adapter.kill()
            broker.kill()


if __name__ == "__main__":
    main(sys.argv[1], sys.argv[2:])

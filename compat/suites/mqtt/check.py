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

import bridge
from adapter import PROPERTIES, Adapter
from brokers import LISTED_ORIGIN, PASSWORD, USER, Broker, run
from case import Case, numbers, same

BROKER = os.environ["MQTT_BROKER"]
VERSIONS = {3: "3.1", 4: "3.1.1", 5: "5"}
BRIDGE, CHROMIUM = "Mosquitto's bridge", "MQTT.js in Chromium"
OVER_WEBSOCKET = {"paho-mqtt over WebSocket": (3, 4, 5), "MQTT.js over WebSocket": (3, 4, 5), CHROMIUM: (4, 5)}
CLIENTS = {
    "mosquitto": (3, 4, 5), "paho-mqtt": (3, 4, 5), "MQTT.js": (3, 4, 5), "HiveMQ": (4, 5), "paho.golang": (5,), BRIDGE: (3, 4, 5),
    **OVER_WEBSOCKET,
}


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
        Case(case.broker, victim, case.command, case.version, case.prefix, case.websocket).connect(
            "killed", "t", will=case.topic("wills/killed"))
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
    listener = {"port": case.ports.tls, "ca": case.broker.ca} if tls else {"port": case.ports.password}
    case.connect("sub", "t", user=USER, password=PASSWORD, **listener)
    case.connect("pub", user=USER, password=PASSWORD, **listener)
    case.publish("t", "x")
    case.expect("sub", ["x"])
    case.expect_refusal("wrong", user=USER, password="wrong", **listener)


def large_message(case: Case, tls: bool) -> None:
    listener = {"port": case.ports.tls, "ca": case.broker.ca, "user": USER, "password": PASSWORD} if tls else {}
    case.connect("sub", "t", **listener)
    case.connect("pub", **listener)
    payload = "".join(f"{number:09} " for number in range(150_000))
    case.publish("t", "before", payload, "after")
    case.expect("sub", ["before", payload, "after"])


def origins(case: Case) -> None:
    foreign = "http://foreign.test"
    case.expect_refusal("foreign", origin=foreign)
    case.connect("listed", "t", origin=LISTED_ORIGIN)
    case.connect("pub", origin=foreign, user=USER, password=PASSWORD)
    case.publish("t", "x")
    case.expect("listed", ["x"])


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
    if client == BRIDGE:
        return bridge.checks(version)
    found: dict[str, Callable[[Case], None]] = {f"QoS {qos} in order": partial(in_order, qos=qos) for qos in range(3)}
    found |= {"wildcards": wildcards, "retained": retained, "will": will, "persistent session": persistent_session}
    found |= {"shared subscription": shared_subscription, "password": partial(password, tls=False), "TLS": partial(password, tls=True)}
    if client in OVER_WEBSOCKET and BROKER == "ottla":  # Mosquitto 2.0.11 does not deliver these in time.
        found |= {"1.5 MB": partial(large_message, tls=False), "1.5 MB with TLS": partial(large_message, tls=True)}
    if client == CHROMIUM:  # Its adapter has no wills and no properties.
        del found["will"]
        return found | ({"origins": origins} if BROKER == "ottla" else {})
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
                case = Case(broker, adapter, command, version, f"c{number}", client in OVER_WEBSOCKET)
                if not report(name, partial(perform, check, case)):
                    adapter.kill()  # A late answer must not reach the next check.
                    adapter = Adapter(command)
            report(f"mqtt: {client}: the broker stops in order", broker.stop)
        finally:
            adapter.kill()
            broker.kill()


if __name__ == "__main__":
    main(sys.argv[1], sys.argv[2:])

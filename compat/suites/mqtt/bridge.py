"""A second broker, the edge, is a Mosquitto that bridges all topics to the broker under test, the centre.

The bridge has Mosquitto's default options, which use MQTT 3.1.1. For another version, it also has `bridge_protocol_version`.
"""
import getpass
import signal
import socket
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from case import Case, numbers
from launcher import Process, free_port

VERSION_OPTIONS = {3: ["bridge_protocol_version mqttv31"], 4: [], 5: ["bridge_protocol_version mqttv50"]}


def checks(version: int) -> dict[str, Callable[[Case], None]]:
    found: dict[str, Callable[[Case], None]] = {"both ways without echo": both_ways, "retained": retained, "state": state}
    if version != 5:  # With MQTT 5, the bridge of Mosquitto 2.0 sends no session expiry, so its session ends with the connection.
        found["outage"] = outage
    return found


def both_ways(case: Case) -> None:
    with bridged(case) as ports:
        for side, port in ports.items():
            case.connect(side, "t", port=port)
        # An echo of one round would arrive before the messages of the next round.
        for number, sender in enumerate(("centre", "edge", "centre", "edge")):
            payloads = [f"{number}.{each}" for each in numbers(50)]
            case.publish("t", *payloads, by=sender)
            for side in ports:
                case.expect(side, payloads, qos=1, retain=0, topic=case.topic("t"))


def retained(case: Case) -> None:
    with bridged(case) as ports:
        for side, port in ports.items():
            case.connect(side, "t", port=port)

        def publish(sender: str, payload: str, **options: int) -> None:
            case.publish("t", payload, by=sender, **options)
            for side in ports:
                case.expect(side, [payload])

        for sender, receiver in (("centre", "edge"), ("edge", "centre")):
            publish(sender, "kept", retain=1)
            publish(sender, "not kept")
            case.connect("late", "t", port=ports[receiver])
            case.expect("late", ["kept"], retain=1)
            case.disconnect("late")
            publish(sender, "", retain=1)
            case.connect("after", "t", port=ports[receiver])
            publish(sender, "end")
            case.expect("after", ["end"], retain=0)
            case.disconnect("after")


def state(case: Case) -> None:
    with bridged(case):
        case.connect("first", filters=state_topic(case))
        case.expect("first", ["1"], retain=1)
    case.expect("first", ["0"])
    case.connect("second", filters=state_topic(case))
    case.expect("second", ["0"], retain=1)


def outage(case: Case) -> None:
    with bridged(case):
        case.connect("state", filters=state_topic(case))
        case.expect("state", ["1"])
    case.expect("state", ["0"])
    case.publish("t", *numbers(200))
    # The centre pauses until the new edge has a subscriber. Otherwise, the edge would discard the messages.
    case.broker.process.child.send_signal(signal.SIGSTOP)
    try:
        with edge(case) as port:
            case.connect("sub", "t", port=port)
            case.broker.process.child.send_signal(signal.SIGCONT)
            case.expect("state", ["1"])
            case.expect("sub", numbers(200))
            case.publish("t", "end")
            case.expect("sub", ["end"])
    finally:
        case.broker.process.child.send_signal(signal.SIGCONT)


def state_topic(case: Case) -> str:
    """Mosquitto makes the bridge's client id from the names of the host and the connection."""
    return f"$SYS/broker/connection/{socket.gethostname()}.{case.prefix}/state"


@contextmanager
def bridged(case: Case) -> Iterator[dict[str, int]]:
    """Runs an edge, and waits until its bridge has subscribed. Yields the ports of both sides."""
    case.publish("ready", "ready", retain=1)
    with edge(case) as port:
        case.connect("ready", "ready", port=port)
        case.expect("ready", ["ready"])
        yield {"centre": case.ports.open, "edge": port}


@contextmanager
def edge(case: Case) -> Iterator[int]:
    """Runs a Mosquitto without stored data, and yields its port. It ends by SIGKILL."""
    port, settings = free_port(), case.broker.directory / "edge.conf"
    lines = [
        f"user {getpass.getuser()}", f"listener {port} 127.0.0.1", "allow_anonymous true",
        f"connection {case.prefix}", f"address 127.0.0.1:{case.ports.open}", "topic # both 1", *VERSION_OPTIONS[case.version],
    ]
    settings.write_text("\n".join(lines) + "\n")
    with Process(case.broker.directory / "edge", ["mosquitto", "-c", str(settings)]) as process:
        process.wait_for_listener(f"127.0.0.1:{port}")
        yield port
        for name in [name for name, used in case.connected.items() if used == port]:
            case.disconnect(name)

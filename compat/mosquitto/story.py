"""Plays the random story of a seed against one broker. The steps depend only on the seed, never on the broker's answers.

A story avoids the differences that docs/reference/mqtt-mosquitto.md lists. The comments that begin with "On purpose" say where.
"""
from __future__ import annotations

import random
import time
from collections.abc import Callable
from dataclasses import dataclass, field, replace

from device import (ALIAS, CONTENT_TYPE, CORRELATION, EXPIRY, IDENTIFIER, PACKET_BYTES_MAX, RECEIVE_MAXIMUM, RESPONSE_TOPIC,
                    SESSION_EXPIRY, USER, UTF8, WILL_DELAY, Device, Hello, Message, Properties)

STEPS = 80
TOPICS = ["a", "a/1", "a/2", "a/1/x", "b/1", "b/", "/1"]
FILTERS = ["#", "+", "a", "a/#", "a/+", "a/1", "+/1", "+/+", "a/+/#", "b/"]
NO_LOCAL, RETAIN_AS_PUBLISHED, RETAINED_IF_NEW, NO_RETAINED = 4, 8, 16, 32
# More messages than Ottla keeps in the queue of a session.
BURST = 1200
PADDING = "." * 200
# An expiry that passes within a story, the wait for that, and one that does not pass. Mosquitto counts whole seconds.
SHORT_SECONDS, WAIT_SECONDS, LONG_SECONDS = 2, 4.2, 3600
OPTIONAL_PROPERTIES: Properties = (
    (UTF8, 1), (EXPIRY, LONG_SECONDS), (CONTENT_TYPE, ("text/plain",)), (RESPONSE_TOPIC, ("re",)), (CORRELATION, ("7",)),
    (USER, ("k", "2")), (USER, ("k", "1")), (USER, ("mqtt.qos", "")))


@dataclass
class Client:
    name: str
    version: int
    # On purpose: with MQTT 3, Mosquitto gives overlapping filters any of their QoS. So such a client uses only this one.
    qos: int
    has_identifiers: bool
    receive_maximum: int | None
    takes_large: bool
    device: Device | None = None
    will: Message | None = None
    delays_will: bool = False
    is_persistent: bool = False
    aliases: set[str] = field(default_factory=set)
    # The options of each filter that it has used, without the QoS and the handling of retained messages.
    flags: dict[str, int] = field(default_factory=dict)
    # The filters that it has changed since it last got all its messages.
    changed: set[str] = field(default_factory=set)


@dataclass
class Step:
    """What a client did, and the broker's answer."""
    what: str
    answer: object = None
    messages: list[Message] = field(default_factory=list)


class Story:
    def __init__(self, seed: int, port: int) -> None:
        self.random = random.Random(seed)
        self.port = port
        self.prefix = f"s{seed}"
        self.steps: list[Step] = []
        self.has_bursts = self.chance(0.3)
        self.waits_left = int(self.chance(0.3))
        self.clients = [self.new_client(f"{self.prefix}-{name}") for name in "xyz"]
        self.control = Device(port, Hello(f"{self.prefix}-control", 4))

    def play(self) -> None:
        self.control.subscribe(self.end_topic("control"), 1)
        actions: dict[Callable[[Client, Device], object], float] = {
            self.publish: 10, self.subscribe: 6, self.unsubscribe: 3, self.leave: 3, self.take_over: 1, self.drain: 1,
            self.read_once: 1, self.share: 1, self.publish_forbidden: 0.5, self.publish_burst: self.has_bursts, self.let_expire: 1}
        for _ in range(STEPS):
            client = self.random.choice(self.clients)
            if client.device:
                self.random.choices(list(actions), list(actions.values()))[0](client, client.device)
            elif self.chance(0.4):
                self.connect(client)
        for client in self.clients:
            if not client.device:
                self.connect(client)
        self.drain()
        for device in [self.control, *(it.device for it in self.clients if it.device)]:
            device.close(b"")

    def connect(self, client: Client) -> None:
        self.settle()
        # On purpose: the end of a session ends the delay of its will.
        clean = self.chance(0.15) and not client.delays_will
        client.is_persistent = self.chance(0.85) if client.version == 5 else not clean
        properties: Properties = ((SESSION_EXPIRY, LONG_SECONDS * client.is_persistent),)
        if client.receive_maximum:
            properties += ((RECEIVE_MAXIMUM, client.receive_maximum),)
        if not client.takes_large:
            properties += ((PACKET_BYTES_MAX, len(PADDING)),)
        client.will = self.new_message(client) if self.chance(0.3) else None
        client.delays_will = client.version == 5 and client.is_persistent and self.chance(0.3)
        if client.will and client.delays_will:
            client.will = replace(client.will, properties=(*client.will.properties, (WILL_DELAY, LONG_SECONDS)))
        client.aliases.clear()
        hello = Hello(client.name, client.version, clean, properties, client.will)
        step = self.note(f"connects with {hello}")
        client.device = Device(self.port, hello)
        step.answer = (client.device.has_session, client.device.code)
        client.device.subscribe(self.end_topic(client.name), 1)

    def take_over(self, client: Client, device: Device) -> None:
        # On purpose: Ottla publishes the will of a replaced connection, also if its session goes on.
        if client.will and client.is_persistent:
            return
        self.drain()
        self.connect(client)
        device.wait_for_end()

    def leave(self, client: Client, device: Device) -> None:
        self.drain()
        if not client.receive_maximum and self.chance(0.3):
            self.publish(client, device)
            self.drain(silent=client)
        disconnect = self.random.choice([None, b"", b"\x04"] if client.version == 5 else [None, b""])
        self.note(f"{client.name} leaves with DISCONNECT {disconnect!r}")
        device.close(disconnect)
        client.device = None

    def subscribe(self, client: Client, device: Device) -> str:
        short = self.random.choice(FILTERS)
        topic_filter = f"{self.prefix}/{short}"
        # On purpose: a backlog knows only one earlier state of each filter.
        if topic_filter in client.changed:
            self.drain()
        client.changed.add(topic_filter)
        options = client.qos
        if client.version == 5:
            flags = self.random.choice([0, 0, NO_LOCAL, RETAIN_AS_PUBLISHED * client.has_identifiers])
            handling = self.random.choice([0, 0, RETAINED_IF_NEW, NO_RETAINED])
            options = client.flags.setdefault(topic_filter, flags) | handling | self.random.choice([0, 1, 1, 2])
        properties: Properties = ((IDENTIFIER, 1 + FILTERS.index(short)),) if client.has_identifiers else ()
        step = self.note(f"{client.name} subscribes to {topic_filter} with the options {options:#x} and {properties}")
        step.answer = device.subscribe(topic_filter, options, properties)
        return topic_filter

    def unsubscribe(self, client: Client, device: Device, topic_filter: str = "") -> None:
        topic_filter = topic_filter or f"{self.prefix}/{self.random.choice(FILTERS)}"
        client.changed.add(topic_filter)
        step = self.note(f"{client.name} unsubscribes from {topic_filter}")
        step.answer = device.unsubscribe(topic_filter)

    def read_once(self, client: Client, device: Device) -> None:
        self.unsubscribe(client, device, self.subscribe(client, device))

    def share(self, client: Client, device: Device) -> None:
        """Joins or leaves a shared subscription. It has no other member, so that the choice of the broker does not matter."""
        # A shared subscription has a queue of its own, so its messages could come after the one that ends `drain`.
        if not client.has_identifiers or client.receive_maximum or self.has_bursts:
            return
        self.drain()
        topic_filter = f"$share/{client.name}/{self.prefix}/a/#"
        if self.chance(0.3):
            self.unsubscribe(client, device, topic_filter)
        else:
            step = self.note(f"{client.name} subscribes to {topic_filter}")
            # On purpose: a shared subscription gets no retained messages, and keeps messages for an absent member with QoS 0.
            step.answer = device.subscribe(topic_filter, max(client.qos, 1) | NO_RETAINED, ((IDENTIFIER, 99),))

    def publish(self, client: Client, device: Device) -> None:
        message = self.new_message(client)
        if client.version == 5 and self.chance(0.3):
            alias = 1 + TOPICS.index(message.topic.partition("/")[2])
            topic = "" if message.topic in client.aliases else message.topic
            client.aliases.add(message.topic)
            message = replace(message, topic=topic, properties=(*message.properties, (ALIAS, alias)))
        self.send(client, device, message)

    def publish_forbidden(self, client: Client, device: Device) -> None:
        # On purpose: with MQTT 3, Ottla does not acknowledge a message that it drops.
        self.send(client, device, Message("$SYS/forbidden", "", self.random.randrange(3) if client.version == 5 else 0))

    def publish_burst(self, client: Client, device: Device) -> None:
        topic = self.new_topic()
        self.note(f"{client.name} publishes {BURST} messages to {topic}")
        device.publish_all([Message(topic, f"{len(self.steps)}.{number}", 1) for number in range(BURST)])

    def let_expire(self, client: Client, device: Device) -> None:
        if not self.waits_left or client.version != 5:
            return
        self.waits_left -= 1
        self.drain()
        message = replace(self.new_message(client), properties=((EXPIRY, self.random.choice([0, SHORT_SECONDS])),))
        self.send(client, device, message)
        # On purpose: a message of QoS 2 does not expire after it was sent.
        is_silent = message.qos < 2 and not client.receive_maximum
        self.drain(silent=client if is_silent else None)
        seconds = self.random.choice([SHORT_SECONDS, LONG_SECONDS]) * client.is_persistent
        self.note(f"{client.name} leaves with a session expiry of {seconds} s")
        device.close(b"\0" + device.encode(((SESSION_EXPIRY, seconds),)))
        client.device = None
        self.note("time passes")
        time.sleep(WAIT_SECONDS)

    def send(self, client: Client, device: Device, message: Message) -> None:
        # On purpose: a client that is behind gets only the newest retained message of a topic.
        if message.retain and any(it.changed for it in self.clients):
            self.drain()
        step = self.note(f"{client.name} publishes {message}")
        step.answer = device.publish(message)

    def drain(self, *_: object, silent: Client | None = None) -> None:
        """Lets each connected client take all its messages. The `silent` one does not acknowledge them."""
        for client in self.clients:
            if client.device:
                step = self.note(f"{client.name} takes its messages{' without acknowledging them' * (client is silent)}")
                self.control.publish(Message(self.end_topic(client.name), "", 1))
                step.messages = client.device.drain(self.end_topic(client.name), client is not silent)
                client.changed.clear()

    def settle(self) -> None:
        """Waits until the broker has given all earlier messages to its sessions."""
        self.control.publish(Message(self.end_topic("control"), "", 1))
        self.control.drain(self.end_topic("control"))

    def new_client(self, name: str) -> Client:
        version = self.random.choice([4, 5, 5])
        receive_maximum = self.random.choice([None, None, 1, 5]) if version == 5 else None
        return Client(name, version, self.random.choice([0, 1, 1, 2]), version == 5 and self.chance(0.6), receive_maximum,
                      takes_large=version == 4 or self.chance(0.8))

    def new_message(self, client: Client) -> Message:
        retain = self.chance(0.3)
        qos = self.random.randrange(3)
        # Mosquitto 2.0.11 can stop serving a client after it has dropped a message of QoS 1 or 2 that was too large for it.
        padding = PADDING * (qos == 0 and self.chance(0.2))
        payload = "" if retain and self.chance(0.2) else f"{len(self.steps)}{padding}"
        properties = tuple(it for it in OPTIONAL_PROPERTIES if self.chance(0.2) and client.version == 5)
        return Message(self.new_topic(), payload, qos, retain, properties)

    def new_topic(self) -> str:
        return f"{self.prefix}/{self.random.choice(TOPICS)}"

    def end_topic(self, name: str) -> str:
        return f"end/{self.prefix}/{name}"

    def note(self, what: str) -> Step:
        self.steps.append(Step(what))
        return self.steps[-1]

    def chance(self, probability: float) -> bool:
        return self.random.random() < probability

"""MQTT 3.1.1, mostly beside a Mosquitto that keeps its messages in memory. Only the server's CPU time counts."""

import struct
from collections.abc import Callable, Iterable
from itertools import batched

from inputs import connect, events, string
from launcher import free_address, until
from protocol import PASSWORD, USER, secured
from rig import PATIENCE_SECONDS, Broker, Case, Group, Reference, Rig, Server, expect, program

CONNECT, CONNACK, PUBLISH, PUBACK, PUBREC, PUBREL, PUBCOMP, SUBSCRIBE, SUBACK = range(1, 10)
READING = b'{"heat":21.5}'

type Listener = tuple[Server, str]
type Load = Callable[[Rig, Listener], float]


def packet(kind: int, flags: int, body: bytes) -> bytes:
    header, rest = [kind << 4 | flags], len(body)
    while rest > 127:
        header.append(rest & 127 | 128)
        rest >>= 7
    return bytes([*header, rest]) + body


class Client:
    def __init__(self, rig: Rig, address: str, name: str = "", is_persistent: bool = False, logs_in: bool = False) -> None:
        self.socket = rig.stack.enter_context(connect(address))
        self.input = rig.stack.enter_context(self.socket.makefile("rb"))
        flags = (0 if is_persistent else 0x02) | (0xC0 if logs_in else 0)
        login = string(USER) + string(PASSWORD) if logs_in else b""
        self.socket.sendall(packet(CONNECT, 0, string("MQTT") + bytes([4, flags, 0, 0]) + string(name or rig.name("client")) + login))
        expect(self.read(CONNACK)[1], 0, "the code of CONNACK")

    def read(self, kind: int) -> bytes:
        expect([it >> 4 for it in self.input.read(1)], [kind], "the kind of packet")
        length = 0
        for shift in range(0, 28, 7):
            [byte] = self.input.read(1)
            length |= (byte & 127) << shift
            if byte < 128:
                break
        return self.input.read(length)

    def subscribe(self, filter: str, qos: int = 0) -> Client:
        self.socket.sendall(packet(SUBSCRIBE, 2, b"\0\1" + string(filter) + bytes([qos])))
        expect(self.read(SUBACK)[2], qos, "the granted QoS")
        return self

    def publish(self, messages: Iterable[tuple[str, bytes]], qos: int = 1, in_flight: int = 20, retain: bool = False) -> None:
        for some in batched(messages, in_flight):
            ids = [struct.pack(">H", it + 1) for it in range(len(some))]
            self.socket.sendall(b"".join(packet(PUBLISH, qos << 1 | retain, string(topic) + (id if qos else b"") + payload) for id, (topic, payload) in zip(ids, some)))
            if qos:
                expect([self.read(PUBACK if qos == 1 else PUBREC) for _ in ids], ids, "acknowledgements")
            if qos == 2:
                self.socket.sendall(b"".join(packet(PUBREL, 2, it) for it in ids))
                expect([self.read(PUBCOMP) for _ in ids], ids, "completions")

    def receive(self, payloads: Iterable[bytes], qos: int = 0) -> None:
        for payload in payloads:
            body = self.read(PUBLISH)
            after_topic = body[2 + int.from_bytes(body[:2]):]
            expect(after_topic[2 * qos:], payload, "the payload")
            if qos:
                self.socket.sendall(packet(PUBACK, 0, after_topic[:2]))

    def close(self) -> None:
        self.input.close()
        self.socket.close()


def ottla(rig: Rig, *flags: str) -> tuple[Broker, str]:
    address = free_address()
    broker = Broker(rig, "--mqtt", address, *flags)
    await_mqtt(rig, address)
    return broker, address


def await_mqtt(rig: Rig, address: str, logs_in: bool = False) -> None:
    until("MQTT", lambda: Client(rig, address, logs_in=logs_in), PATIENCE_SECONDS, pause_seconds=0.02, ignoring=(OSError, AssertionError)).close()


def mosquitto(rig: Rig) -> Listener:
    address = free_address()
    settings = f"listener {address.split(':')[1]} 127.0.0.1\nallow_anonymous true\nset_tcp_nodelay true\nmax_queued_messages 0\nlog_type error\n"
    return Server(rig, [program("mosquitto"), "-c", str(rig.file(".conf", settings.encode()))], address), address


def beside_mosquitto(name: str, input: str, load: Load, required: float) -> Case:
    return Case(name, "MQTT", input, lambda rig: load(rig, rig.once(ottla)), Reference("Mosquitto", lambda rig: load(rig, rig.once(mosquitto))), required)


def relay(qos: int, in_flight: int = 20, subscribers: int = 1) -> Load:
    def load(rig: Rig, listener: Listener) -> float:
        (server, address), topic = listener, rig.name("devices/data")
        publisher, readers = Client(rig, address), [Client(rig, address).subscribe(topic) for _ in range(subscribers)]

        def send() -> None:
            for some in batched(events(rig.n), in_flight):
                publisher.publish(((topic, it) for it in some), qos)
                for reader in readers:
                    reader.receive(some)
        return server.cost(send)
    return load


def backlog(rig: Rig, listener: Listener) -> float:
    server, address = listener
    Client(rig, address, "absent", is_persistent=True).subscribe("commands/7", 1).close()

    def miss_and_return() -> None:
        Client(rig, address).publish(("commands/7", it) for it in events(rig.n))
        Client(rig, address, "absent", is_persistent=True).receive(events(rig.n), 1)
    return server.cost(miss_and_return)


def sessions(rig: Rig, listener: Listener) -> float:
    server, address = listener

    def connect_all() -> None:
        for number in range(rig.n):
            Client(rig, address, f"device-{number}", is_persistent=True).subscribe(f"devices/{number}/set", 1).close()
    return server.cost(connect_all)


def retain_all(rig: Rig, address: str) -> None:
    """100 sites have devices with two topics each."""
    topics = (f"site/{it % 100}/dev{it // 200}/{('heat', 'alarm')[it // 100 % 2]}" for it in range(rig.n))
    Client(rig, address).publish(((it, READING) for it in topics), in_flight=100, retain=True)


def retained(rig: Rig, listener: Listener) -> float:
    server, address = listener
    retain_all(rig, address)

    def subscribe() -> None:
        for _ in range(100):
            Client(rig, address).subscribe("site/+/dev7/#").receive([READING] * 200)
    return server.cost(subscribe)


def restart(rig: Rig) -> float:
    broker, address = ottla(rig)
    retain_all(rig, address)
    broker.restart()
    await_mqtt(rig, address)
    Client(rig, address).subscribe("site/7/dev7/heat").receive([READING])
    return broker.seconds()


def flood(broker: Broker, client: Client, topic: str, kafka_topic: str) -> float:
    cost = broker.cost(lambda: client.publish([(topic, READING)] * 20_000, in_flight=100))
    broker.command("consume", kafka_topic, "--until", "end", count=20_000)
    return cost


def routes(rig: Rig) -> float:
    settings = "".join(f'[[mqtt.route]]\nfilter = "plants/{it}/{{machine}}/#"\ntopic = "{"machines" if it == rig.n - 1 else "others"}"\n' for it in range(rig.n))
    broker, address = ottla(rig, "--config", str(rig.file(".toml", settings.encode())))
    return flood(broker, Client(rig, address), f"plants/{rig.n - 1}/press/heat", "machines")


def permissions(rig: Rig, users: int = 0) -> float:
    address = free_address()
    broker = secured(rig, users or rig.n, 'topic = "mqtt+:fleet/+/heat"', "--mqtt", f"SASL_PLAINTEXT://{address}")
    await_mqtt(rig, address, logs_in=True)
    return flood(broker, Client(rig, address, logs_in=True), "fleet/7/heat", "mqtt")


def connections(rig: Rig, logs_in: bool) -> float:
    address = free_address()
    broker = secured(rig, 10, 'topic = "fleet"', "--mqtt", f"SASL_PLAINTEXT://{address}") if logs_in else Broker(rig, "--mqtt", address)
    await_mqtt(rig, address, logs_in)

    def connect_all() -> None:
        for _ in range(rig.n):
            Client(rig, address, logs_in=logs_in).close()
    return broker.cost(connect_all)


GROUPS = [
    Group(10_000, [
        *(beside_mosquitto(f"mqtt-qos{qos}", f"{{n:,}} events with QoS {qos}, 20 in flight", relay(qos), 3) for qos in range(3)),
        beside_mosquitto("mqtt-backlog", "{n:,} events for an absent session, which then reads them", backlog, 3),
    ]),
    Group(500, [
        beside_mosquitto("mqtt-one", "{n:,} events in turn with QoS 1", relay(1, in_flight=1), 10),
        beside_mosquitto("mqtt-fan-out", "{n:,} events for 200 subscribers", relay(1, subscribers=200), 2),
        beside_mosquitto("mqtt-sessions", "{n:,} persistent sessions connect and subscribe", sessions, 10),
        Case("mqtt-login", "MQTT", "{n:,} logins with one password", lambda rig: connections(rig, True), Reference("anonymous", lambda rig: connections(rig, False)), 3),
    ]),
    Group(20_000, [
        beside_mosquitto("mqtt-retained", "100 times `site/+/dev7/#` in {n:,} retained messages", retained, 3),
        Case("mqtt-restart", "MQTT", "a start with {n:,} retained messages", restart, Reference("a tenth of the messages"), 10),
    ]),
    Group(1000, [Case("mqtt-routes", "MQTT", "20,000 messages for the last of {n:,} routes", routes, Reference("a tenth of the routes"), 2)]),
    Group(5000, [
        Case("mqtt-permissions", "MQTT", "20,000 messages; {n:,} users have three ACLs each on the filter", permissions, Reference("10 users", lambda rig: permissions(rig, 10)), 2),
    ]),
]

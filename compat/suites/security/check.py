"""Runs the checks of one client library against the broker of compat/secured/run.

    check.py CLIENT             lists the checks that are to run
    check.py CLIENT DRIVER…     runs them

A driver is a small program over the library. It gets its task in variables:

    ACTION                      `produce` writes the numbers from 0 to COUNT - 1, with PAUSE_MS after each;
                                `consume` prints the first COUNT values, as a member of GROUP
    ADDRESS, TOPIC
    CA, CERTIFICATE, KEY        PEM files; empty without TLS, or without a client certificate
    MECHANISM, LOGIN, SECRET    empty MECHANISM without SASL; SECRET is a password or a token
    HANDSHAKE                   the version of SaslHandshake, if the library has a choice

At the first error that the library reports, a driver prints it to standard error and exits with a code other than 0.
"""
from __future__ import annotations

import os
import re
import secrets
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import asdict, dataclass, replace
from functools import partial
from pathlib import Path

import credentials
from administrator import Administrator
from checks import wanted
from relay import FETCH, PRODUCE, SASL_HANDSHAKE, Relay

SECURED = {name.removeprefix("SECURED_"): value for name, value in os.environ.items() if name.startswith("SECURED_")}
PASSWORDS = ("PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512")
# How the libraries word errors. A time-out matches none of these.
NOT_AUTHENTICATED = r"authentication.(failed|error)|SaslAuthenticationException|invalid_token|unexpected data in oauth"
TLS_ALERT = r"bad.certificate|certificate.(required|unknown)|unknown.(ca|certificate)|decrypt|handshake.failure"
# With TLS 1.3, the client's handshake ends before the broker checks the certificate. So a client can miss the alert.
CLOSED = r"EOF|broken pipe|connection reset|ECONNRESET|EPIPE|closed.*connection|disconnected"
TOPIC_DENIED = r"topic.?authorization|not authorized to access (this )?topic"
GROUP_DENIED = r"group.?authorization|not authorized to access (this )?group"


@dataclass(frozen=True)
class Library:
    """The features of a client library."""

    mechanisms: tuple[str, ...] = (*PASSWORDS, "OAUTHBEARER")
    with_handshake_0: tuple[str, ...] = ()
    reauthenticates: bool = True


LIBRARIES = {
    "Java": Library(),
    "confluent-kafka": Library(),
    "franz-go": Library(),
    "sarama 1.63": Library(with_handshake_0=PASSWORDS),
    "sarama 1.26": Library(with_handshake_0=("PLAIN",), reauthenticates=False),
    "sarama 1.19": Library(mechanisms=(), with_handshake_0=("PLAIN",), reauthenticates=False),
    "kafkajs": Library(),
    "kcat": Library(mechanisms=PASSWORDS, reauthenticates=False),
}
CLIENT, DRIVER = sys.argv[1], sys.argv[2:]


@dataclass(frozen=True)
class Task:
    """The variables of a driver."""

    address: str
    ca: str = SECURED["CA"]
    certificate: str = ""
    key: str = ""
    mechanism: str = ""
    login: str = SECURED["USER"]
    secret: str = ""
    handshake: int = 1
    topic: str = "private"
    group: str = ""
    count: int = 5
    pause_ms: int = 0


def checks(library: Library) -> Iterator[tuple[str, Callable[[], None]]]:
    anonymous = Task(SECURED["SSL"])
    certified = Task(SECURED["MTLS"], certificate=SECURED["CERTIFICATE"], key=SECURED["KEY"])
    yield "TLS", partial(round_trip, replace(anonymous, topic="public"))
    yield "TLS, topic without permission", partial(refused, anonymous, TOPIC_DENIED)
    yield "client certificate", partial(round_trip, certified)
    yield "client certificate missing", partial(refused, Task(SECURED["MTLS"], topic="public"), f"{TLS_ALERT}|{CLOSED}")
    yield "client certificate of another authority", foreign_certificate

    ways = [(mechanism, sasl(mechanism, 1)) for mechanism in library.mechanisms]
    ways += [(f"{mechanism} after SaslHandshake 0", sasl(mechanism, 0)) for mechanism in library.with_handshake_0]
    for name, task in ways:
        yield f"{name} with TLS", partial(round_trip, task)
        yield f"{name} without TLS", partial(without_tls, task)
        if task.mechanism == "OAUTHBEARER":
            yield f"{name}, token signed with another key", partial(foreign_token, task)
        else:
            # After SaslHandshake 0, the protocol has no response for an error.
            yield f"{name}, wrong password", partial(refused, replace(task, secret="wrong"), NOT_AUTHENTICATED if task.handshake else CLOSED)
        if library.reauthenticates and task.handshake:
            yield f"{name}, re-authentication", partial(reauthenticates, task)

    _, task = ways[0]
    yield "denied topic, produce", partial(refused, replace(task, topic="denied"), TOPIC_DENIED)
    yield "denied topic, consume", partial(refused, replace(task, topic="denied"), TOPIC_DENIED, "consume")
    yield "denied group", partial(refused, replace(task, group="denied"), GROUP_DENIED, "consume")
    if not library.reauthenticates:
        yield "session ends without re-authentication", partial(session_ends, task)
    if CLIENT == "kcat":  # It cannot send a given token. It makes its own, without a signature.
        yield "OAUTHBEARER, unsigned token", partial(refused, sasl("OAUTHBEARER", 1), NOT_AUTHENTICATED)


def round_trip(task: Task) -> None:
    task = with_new_topic(task)
    with ThreadPoolExecutor() as pool:
        producer, consumer = pool.map(partial(drive, task), ["produce", "consume"])
    assert producer.returncode == 0, f"the producer failed: {producer.stderr}"
    assert consumer.returncode == 0, f"the consumer failed: {consumer.stderr}"
    assert consumer.stdout.split() == list(map(str, range(task.count))), f"the consumer read {consumer.stdout}"


def refused(task: Task, error: str, action: str = "produce") -> None:
    done = drive(with_new_topic(task), action)
    assert done.returncode != 0, "the broker allowed it"
    assert re.search(error, done.stderr, re.IGNORECASE), f"another error: {done.stderr}"


def without_tls(task: Task) -> None:
    with closing(Relay(SECURED["ALL_SASL_PLAINTEXT"])) as relay:
        round_trip(replace(task, address=relay.address, ca=""))
    versions = {version for connection in relay.connections for key, version in connection.requests if key == SASL_HANDSHAKE}
    assert versions == {task.handshake}, f"the client sent SaslHandshake {versions}"


def foreign_certificate() -> None:
    # The authority has the name of the real one. Otherwise some libraries would not send the certificate.
    credentials.certificate(Path("foreign-ca"), "/CN=authority")
    credentials.certificate(Path("foreign"), f"/O=compat/CN={SECURED['USER']}", Path("foreign-ca"))
    refused(Task(SECURED["MTLS"], certificate="foreign.crt", key="foreign.key"), f"{TLS_ALERT}|{CLOSED}")


def foreign_token(task: Task) -> None:
    key = Path("foreign-token.key")
    credentials.signing_key(key)
    # KafkaJS mistakes the challenge with the error for success, so the broker refuses its next request.
    error = NOT_AUTHENTICATED + ("|not valid given the current SASL state" if CLIENT == "kafkajs" else "")
    refused(replace(task, secret=credentials.token(key, task.login)), error)


def reauthenticates(task: Task) -> None:
    with closing(Relay(SECURED["ALL_REAUTH"])) as relay:
        round_trip(for_several_sessions(task, relay))
    for name, key in (("Produce", PRODUCE), ("Fetch", FETCH)):
        assert any(connection.sessions_with(key) > 1 for connection in relay.connections), f"no connection had {name} in two sessions"


def session_ends(task: Task) -> None:
    with closing(Relay(SECURED["ALL_REAUTH"])) as relay:
        drive(with_new_topic(for_several_sessions(task, relay)), "produce")
    ends = [connection.ended_by for connection in relay.connections if connection.sessions_with(PRODUCE)]
    assert "broker" in ends, f"the connections that produced were ended by: {ends}"


def sasl(mechanism: str, handshake: int) -> Task:
    secret = SECURED["TOKEN" if mechanism == "OAUTHBEARER" else "PASSWORD"]
    return Task(SECURED["SASL_SSL"], mechanism=mechanism, secret=secret, handshake=handshake)


def for_several_sessions(task: Task, relay: Relay) -> Task:
    return replace(task, address=relay.address, ca="", count=25, pause_ms=int(SECURED["SESSION_MS"]) // 10)


def with_new_topic(task: Task) -> Task:
    topic = f"{task.topic}-{secrets.token_hex(4)}"
    with closing(Administrator(SECURED["SASL_PLAINTEXT"], SECURED["ADMIN_PASSWORD"])) as admin:
        admin.create_topic(topic)
    return replace(task, topic=topic, group=task.group or f"public-{topic}")


def drive(task: Task, action: str) -> subprocess.CompletedProcess[str]:
    variables = {name.upper(): str(value) for name, value in asdict(task).items()} | {"ACTION": action}
    done = subprocess.run(["timeout", "-k", "5", "60", *DRIVER], env=os.environ | variables, capture_output=True, text=True)
    assert done.returncode not in (124, -9), f"{action} did not end in 60 s: {done.stderr}"
    return done


def outcome(name: str, check: Callable[[], None]) -> str:
    start = time.monotonic()
    try:
        check()
    except (AssertionError, OSError, RuntimeError) as error:
        return f"FAIL {time.monotonic() - start:.2f} {name}: {' '.join(str(error).split())[:600]}"
    return f"PASS {time.monotonic() - start:.2f} {name}"


def main() -> None:
    named = {f"security: {CLIENT}: {name}": check for name, check in checks(LIBRARIES[CLIENT])}
    chosen = {name: check for name, check in named.items() if wanted(name)}
    with ThreadPoolExecutor(2) as pool:
        for line in pool.map(outcome, chosen, chosen.values()) if DRIVER else chosen:
            print(line, flush=True)


if __name__ == "__main__":
    main()

"""Six clients register through all brokers at once. SIGKILL hits the brokers in turn, and then all together."""
import itertools
import signal
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from http.client import HTTPException
from json import loads
from threading import Event

from processes import until
from rest import Registry, record
from steps import brokers, check

# The subject, the name of the record, and its id.
confirmed: list[tuple[str, str, int]] = []
finished = Event()


def register(client: int, registry: Registry) -> None:
    """Clients compete for the versions of a subject. Half of their schemas are those that the others send too."""
    for turn in itertools.takewhile(lambda _: not finished.is_set(), itertools.count()):
        subject, name = f"subject-{client % 2}", f"Shared{len(confirmed) // 6}" if turn % 2 else f"Own{client}_{turn}"
        with suppress(OSError, HTTPException):
            status, answer = registry.answer("POST", f"/subjects/{subject}/versions", record(name))
            if status == 200:
                confirmed.append((subject, name, answer["id"]))
                continue
            assert status == 503 and "the broker is starting" in answer["message"], answer
        finished.wait(0.05)


def wait_for_progress() -> None:
    goal = len(confirmed) + 100
    until("registrations", lambda: len(confirmed) >= goal, 60)


with brokers("killed") as (side, registries), check("no id has two schemas, and no confirmed schema is lost"):
    registries[0].call("PUT", "/config", {"compatibility": "NONE"})
    with ThreadPoolExecutor(6) as pool:
        clients = pool.map(register, range(6), itertools.cycle(registries))
        try:
            for victims in [*([it] for it in (side.brokers * 3)[:3]), side.brokers]:
                wait_for_progress()
                for broker in victims:
                    broker.end(signal.SIGKILL)
                for broker in victims:
                    broker.start()
                until("the restart", lambda: all(it.is_up() for it in registries))
            wait_for_progress()
        finally:
            finished.set()
            list(clients)
    for registry in registries:
        stored = [(it["subject"], loads(it["schema"])["name"], it["id"]) for it in registry.call("GET", "/schemas")]
        assert not (lost := set(confirmed) - set(stored)), f"lost or changed: {lost}"
        assert len(stored) == len(set(stored)), "a subject has a schema twice"
        assert len({it[1] for it in stored}) == len({it[2] for it in stored}), "a schema has two ids"
    print(f"# {len(confirmed)} confirmed registrations")

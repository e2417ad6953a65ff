"""The protocol between the checks and an adapter, which is a small program around one client library.

A line is a word, and then fields NAME=VALUE, with tabs between them. Lists have commas. The adapter answers each command with `ok` or
with `error text=…`. Each command has the field `id`, the client id of its connection.

  connect     port, version (3, 4 or 5), qos, filters to subscribe to; optional: keep (the session), user, password, ca, will (a topic),
              websocket, origin (of the page in a browser)
  publish     topic, qos, payloads; optional: retain, properties (sends PROPERTIES, and an expiry of 600 s)
  disconnect

A will has QoS 1 and the payload `gone`. The adapter reports each message as `message`, with id, topic, payload, qos and retain, and with
its properties if it has a content type.
"""
import os
import queue
import signal
import subprocess
import sys
import threading
from collections import defaultdict
from collections.abc import Callable
from contextlib import suppress

Fields = dict[str, str]
PROPERTIES = {"type": "text/plain", "response": "answers/7", "correlation": "c-17", "utf8": "1", "user": "b:1 a:2"}
WAIT_SECONDS = 20
printing = threading.Lock()


def encode(word: str, fields: dict[str, object]) -> str:
    return "\t".join([word, *(f"{name}={value}" for name, value in fields.items())])


def decode(line: str) -> tuple[str, Fields]:
    word, *fields = line.rstrip("\n").split("\t")
    return word, {name: value for name, _, value in (field.partition("=") for field in fields)}


def say(line: str) -> None:
    with printing:
        print(line, flush=True)


def serve(**commands: Callable[[Fields], None]) -> None:
    """The main loop of an adapter in Python."""
    for line in sys.stdin:
        word, fields = decode(line)
        try:
            commands[word](fields)
            say("ok")
        except Exception as error:
            say(encode("error", {"text": " ".join(repr(error).split())}))


class Refused(Exception):
    """The client reported an error."""


class Adapter:
    """A running adapter, as the checks see it."""

    def __init__(self, command: list[str]) -> None:
        self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, start_new_session=True)
        self.answers: queue.Queue[tuple[str, Fields]] = queue.Queue()
        self.inboxes: dict[str, list[Fields]] = defaultdict(list)
        self.arrival = threading.Condition()
        threading.Thread(target=self.read, daemon=True).start()

    def read(self) -> None:
        for word, fields in map(decode, self.process.stdout or []):
            if word == "message":
                with self.arrival:
                    self.inboxes[fields["id"]].append(fields)
                    self.arrival.notify_all()
            else:
                self.answers.put((word, fields))
        self.answers.put(("error", {"text": "the adapter has ended"}))

    def call(self, command: str, **fields: object) -> None:
        print(encode(command, fields), file=self.process.stdin, flush=True)
        try:
            word, answer = self.answers.get(timeout=WAIT_SECONDS)
        except queue.Empty:
            raise TimeoutError(f"no answer to {command}") from None
        if word != "ok":
            raise Refused(f"{command}: {answer.get('text', word)}")

    def take(self, count: int, *ids: str) -> list[Fields]:
        """Waits until these connections have at least `count` messages, and removes all of them."""
        with self.arrival:
            self.arrival.wait_for(lambda: sum(len(self.inboxes[id]) for id in ids) >= count, WAIT_SECONDS)
            return [message for id in ids for message in self.inboxes.pop(id, [])]

    def kill(self) -> None:
        if self.process.returncode is None:
            with suppress(ProcessLookupError):
                os.killpg(self.process.pid, signal.SIGKILL)
            self.process.wait()

"""The command loop of the programs here, one a client library. check.py starts them under the Python that the library wants
and sends a command a line, [METHOD, ARGUMENT...] as JSON; the answer is a line {"ok": RESULT} or {"error": TEXT}.
Runs under Python 2.7 as well, so the types are comments."""
from __future__ import print_function
import json
import logging
import os
import sys
import threading
import time


class Reader(object):
    """What each library's consumers look like to the loop. A record is a dictionary with partition, offset, key, value,
    timestamp (milliseconds, None without one) and headers."""

    def poll(self):  # type: () -> list
        """The records that arrived within some 200 ms."""
        raise NotImplementedError

    def assigned(self):  # type: () -> list
        """The numbers of the partitions that it reads."""
        raise NotImplementedError

    def close(self):  # type: () -> None
        """Commits the offsets, if it is in a group, and leaves."""
        raise NotImplementedError


class Member(threading.Thread):
    """Reads in a thread of its own until `leave`, so that the group can assign anew whenever it wants to."""

    def __init__(self, join):  # type: (object) -> None
        super(Member, self).__init__()
        self.daemon = True
        self.join_group = join
        self.records = []  # type: list
        self.assigned = []  # type: list
        self.error = None  # type: object
        self.leaving = threading.Event()
        self.start()

    def run(self):  # type: () -> None
        try:
            reader = self.join_group()
            while not self.leaving.is_set():
                self.records += reader.poll()
                self.assigned = sorted(reader.assigned())
            reader.close()
        except Exception as e:
            self.error = e

    def status(self):  # type: () -> dict
        if self.error:
            raise self.error
        return {"assigned": self.assigned, "values": [r["value"] for r in list(self.records)]}

    def leave(self):  # type: () -> dict
        self.leaving.set()
        self.join(30)
        assert not self.is_alive(), "the consumer does not close"
        return self.status()


def read(reader, count, seconds=20):  # type: (Reader, int, float) -> list
    """`count` records, and what comes within half a second after them; fewer when the time is up."""
    records, end = [], time.time() + seconds  # type: list, float
    while len(records) < count and time.time() < end:
        records += reader.poll()
    end = time.time() + 0.5
    while time.time() < end:
        records += reader.poll()
    reader.close()
    return records


def pair(value):  # type: (object) -> tuple
    """The key and the value of a record as bytes; a null value is a tombstone."""
    return b"k" + (value or "").encode(), None if value is None else value.encode()


def text(data):  # type: (object) -> object
    return data.decode("utf-8", "replace") if isinstance(data, bytes) else data  # some libraries return markers, which are binary


def serve(library):  # type: (object) -> None
    """Answers commands with the methods of `library`: produce, reader, member, ends, committed and the like."""
    logging.basicConfig(level=logging.WARNING, format="%(name)s %(levelname)s %(message)s")
    answers = os.fdopen(os.dup(1), "w")
    os.dup2(2, 1)                                         # what a library prints belongs to its log
    members = {}  # type: dict
    commands = {
        "read": lambda topic, count, seconds=20: read(library.reader(topic), count, seconds),
        "join": lambda group, topic: members.update({group: Member(lambda: library.member(group, topic))}),
        "status": lambda group: members[group].status(),
        "leave": lambda group: members.pop(group).leave(),
    }
    while True:
        line = sys.stdin.readline()
        if not line:
            os._exit(0)                                   # threads of a library must not keep the program
        command = json.loads(line)
        try:
            answer = {"ok": (commands.get(command[0]) or getattr(library, command[0]))(*command[1:])}
        except Exception as e:
            answer = {"error": "%s %s" % (type(e).__name__, " ".join(str(e).split())[:300])}
        print(json.dumps(answer), file=answers)
        answers.flush()

"""Talks to the drivers: long-lived processes that host the consumers of all stories.

A driver reads one command a line, as words `NAME=VALUE`. Lists have commas. `do` names the command, and `id` numbers it.

    start, stop           a consumer, which `member` names. player.py has the options.
    pause, resume, seek   its partitions
    ends, list, reset     the calls of an admin client
    others                the relay and the stories' own admin client, in drivers/go/main.go

It prints JSON, one object a line: `{"reply": ID, "value": …}`, `{"reply": ID, "error": TEXT}`, or an event of a consumer,
`{"member": NAME, "event": KIND, …}`. member.py reads the events. A driver ends when its input ends.
"""
import asyncio
import itertools
import json
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, Self

type Event = dict[str, Any]
type Listeners = dict[str, Callable[[Event], None]]  # by member


class DriverError(Exception):
    pass


class Driver:
    def __init__(self, name: str, process: asyncio.subprocess.Process, listeners: Listeners) -> None:
        self.name, self.process, self.listeners = name, process, listeners
        self.ids = itertools.count()
        self.replies: dict[int, asyncio.Future[Event]] = {}
        self.reader = asyncio.create_task(self.read())

    @classmethod
    async def start(cls, name: str, command: Sequence[str], log: Path, listeners: Listeners) -> Self:
        with log.open("w") as errors:
            process = await asyncio.create_subprocess_exec(*command, stdin=asyncio.subprocess.PIPE, stdout=asyncio.subprocess.PIPE, stderr=errors)
        return cls(name, process, listeners)

    async def call(self, do: str, **words: object) -> Any:
        if self.reader.done():
            raise DriverError(f"the driver {self.name} has ended")
        number = next(self.ids)
        reply = self.replies[number] = asyncio.get_running_loop().create_future()
        assert self.process.stdin
        line = " ".join(f"{name}={to_word(value)}" for name, value in {"id": number, "do": do, **words}.items())
        self.process.stdin.write(f"{line}\n".encode())
        if "error" in (answer := await asyncio.shield(reply)):
            raise DriverError(f"`{do}` failed in the driver {self.name}: {answer['error']}")
        return answer.get("value")

    async def end(self) -> None:
        if self.process.returncode is None:
            self.process.kill()
        await self.process.wait()
        await asyncio.wait([self.reader])  # An interrupt has cancelled it, which must not spare the other drivers.

    async def read(self) -> None:
        assert self.process.stdout
        try:
            async for line in self.process.stdout:
                event = json.loads(line)
                if "reply" in event:
                    self.replies.pop(event["reply"]).set_result(event)
                elif listener := self.listeners.get(event["member"]):
                    listener(event)
        finally:
            for reply in self.replies.values():
                reply.set_result({"error": "it has ended"})


def to_word(value: object) -> str:
    match value:
        case bool():
            return "yes" if value else "no"
        case list() | tuple():
            return ",".join(map(str, value))
    return str(value)

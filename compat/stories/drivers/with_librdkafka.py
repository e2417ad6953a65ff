"""The driver for librdkafka. ../drivers.py describes the commands and the output."""
import json
import os
import queue
import sys
import threading
from collections.abc import Callable
from concurrent.futures import Future
from contextlib import closing
from typing import Any

from confluent_kafka import OFFSET_BEGINNING, OFFSET_END, Consumer, TopicPartition

type Command = dict[str, str]

PATIENCE_SECONDS = 60
OUTPUT = threading.Lock()


class Member:
    """A consumer with a thread of its own, which runs the commands between its polls."""

    def __init__(self, command: Command) -> None:
        self.command, self.is_running, self.was_assigned = command, True, False
        self.tasks: queue.SimpleQueue[tuple[Callable[[], None], Future[None]]] = queue.SimpleQueue()
        self.consumer = Consumer(settings(command))
        if command["group"]:
            self.consumer.subscribe([command["topic"]], on_assign=self.on_assign)
        else:
            self.consumer.assign(partitions(command, offset=OFFSET_END))
        threading.Thread(target=self.consume, daemon=True).start()

    def call(self, command: Command) -> None:
        action = {"stop": self.stop, "pause": self.pause, "resume": self.resume, "seek": self.seek}[command["do"]]
        done: Future[None] = Future()
        self.tasks.put((lambda: action(command), done))
        done.result()

    def consume(self) -> None:
        while self.is_running:
            if (record := self.consumer.poll(0.5)) is not None:
                self.report(record)
            elif not self.tasks.empty():
                task, done = self.tasks.get()
                try:
                    done.set_result(task())
                except Exception as error:
                    done.set_exception(error)

    def report(self, record: Any) -> None:
        member = self.command["member"]
        if record.error():
            emit(member=member, event="note", text=f"the client reports: {record.error()}")
        else:
            emit(member=member, event="record", partition=record.partition(), offset=record.offset(), value=record.value().decode())

    def on_assign(self, consumer: Consumer, assigned: list[TopicPartition]) -> None:
        sought = {it.partition for it in partitions(self.command, "seeks")}
        if self.was_assigned or not assigned or not sought:
            return
        self.was_assigned = True
        for partition in assigned:
            if partition.partition in sought:
                partition.offset = OFFSET_END
        (consumer.incremental_assign if self.command["protocol"] == "consumer" else consumer.assign)(assigned)
        consumer.pause(partitions(self.command, "pauses"))

    def stop(self, _: Command) -> None:
        self.is_running = False
        self.consumer.close()

    def pause(self, command: Command) -> None:
        self.consumer.pause(partitions(command))

    def resume(self, _: Command) -> None:
        self.consumer.resume(self.consumer.assignment())

    def seek(self, command: Command) -> None:
        for partition in partitions(command, offset=OFFSET_END if command["to"] == "end" else OFFSET_BEGINNING):
            self.consumer.seek(partition)
        self.resume(command)


MEMBERS: dict[str, Member] = {}


def settings(command: Command) -> dict[str, Any]:
    # librdkafka demands a group id even from a consumer that joins no group.
    chosen = {"bootstrap.servers": command["address"], "group.id": command["group"] or command["member"],
              "enable.auto.commit": command["commits"] == "yes", "auto.commit.interval.ms": command["commit_ms"],
              "topic.metadata.refresh.interval.ms": command["refresh_ms"]}
    if command["reset"]:
        chosen["auto.offset.reset"] = command["reset"]
    if command["protocol"] == "consumer":
        return chosen | {"group.protocol": "consumer"}
    return chosen | {"session.timeout.ms": command["session_ms"], "heartbeat.interval.ms": command["heartbeat_ms"]}


def partitions(command: Command, name: str = "partitions", **options: int) -> list[TopicPartition]:
    return [TopicPartition(command["topic"], int(it), **options) for it in command[name].split(",") if it]


def onlooker(command: Command) -> closing[Consumer]:
    """A consumer that names the group, but does not subscribe. Lag checks and tests in Python commonly use one."""
    return closing(Consumer({"bootstrap.servers": command["address"], "group.id": command["group"]}))


def execute(command: Command) -> object:
    match command["do"]:
        case "start":
            MEMBERS[command["member"]] = Member(command)
        case "stop":
            MEMBERS.pop(command["member"]).call(command)
        case "ends":
            with onlooker(command) as consumer:
                consumer.committed(partitions(command), PATIENCE_SECONDS)
                return [consumer.get_watermark_offsets(it, PATIENCE_SECONDS)[1] for it in partitions(command)]
        case "list":
            with onlooker(command) as consumer:
                consumer.list_topics(timeout=PATIENCE_SECONDS)
        case _:
            MEMBERS[command["member"]].call(command)
    return None


def answer(command: Command) -> None:
    try:
        emit(reply=int(command["id"]), value=execute(command))
    except Exception as error:
        emit(reply=int(command["id"]), error=repr(error))


def emit(**line: object) -> None:
    with OUTPUT:
        print(json.dumps(line), flush=True)


if __name__ == "__main__":
    for text in sys.stdin:
        threading.Thread(target=answer, args=(dict(it.split("=", 1) for it in text.split()),), daemon=True).start()
    os._exit(0)  # An ordinary exit waits for the consumers that have lost their brokers.

"""The load and the kills for suites that run a whole application. `application_check` of lib.sh makes the modules of mirror/ available."""
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from pathlib import Path
from signal import SIGKILL
from threading import Event
from typing import Callable, Iterator

from confluent_kafka import TopicPartition
from processes import Side, until
from topics import Content, consumer, read

JAVA = ["java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", f"-Djava.io.tmpdir={Path.cwd()}"]
PARTITIONS = 3


@contextmanager
def repeating(step: Callable[[], None], pause_seconds: float) -> Iterator[None]:
    """Calls `step` again and again in another thread, until the block ends."""
    def repeat() -> None:
        while not stop.wait(pause_seconds):
            step()

    stop = Event()
    with ThreadPoolExecutor() as pool:
        thread = pool.submit(repeat)
        try:
            yield
        finally:
            stop.set()
            thread.result()


def contents(side: Side, topic: str, isolation: str = "read_committed") -> list[Content]:
    """All records, partition after partition."""
    logs = read(consumer(side, isolation=isolation), [(topic, it) for it in range(PARTITIONS)])
    return [it.content for log in logs.values() for it in log]


def wait_for_open_transaction(side: Side, topic: str) -> None:
    with closing(consumer(side, isolation="read_uncommitted")) as all_records, closing(consumer(side)) as committed:
        def is_open(partition: int) -> bool:
            end, stable = (it.get_watermark_offsets(TopicPartition(topic, partition), 10)[1] for it in (all_records, committed))
            return stable < end

        until(f"an open transaction in {topic}", lambda: any(map(is_open, range(PARTITIONS))))


def kill_each_broker(side: Side, topic: str, wait_for_progress: Callable[[], None]) -> None:
    """Kills each broker during a transaction in the topic, and starts it again. A cluster must also make progress without it."""
    for broker in side.brokers:
        wait_for_open_transaction(side, topic)
        broker.end(SIGKILL)
        if side.is_cluster:
            wait_for_progress()
        broker.start()
        side.connect()
        wait_for_progress()

"""Writes to the source, and remembers the records that it acknowledges. No two records have the same content."""
import itertools
import random
import time
from contextlib import suppress
from threading import Event
from typing import Any

from confluent_kafka import KafkaException, Producer, TopicPartition
from processes import PATIENCE_SECONDS, Side, until
from topics import COMPACTED, Content, Partition, configure, consumer, create, read, results

CODECS = ["none", "gzip", "snappy", "lz4", "zstd"]
LOG_START = 37
Written = list[tuple[Partition, Content]]


class Load:
    """`prepare` runs before the mirror starts. `plain` and `transactions` run in threads until `stop` is set."""

    def __init__(self, source: Side, seed: int) -> None:
        self.source, self.random, self.stop = source, random.Random(seed), Event()
        self.timestamps = itertools.count(int(time.time() - 86_400) * 1000)
        self.acknowledged: Written = []
        self.aborted: Written = []
        self.partitions = [("codecs", 0), ("codecs", 1), ("append-time", 0), ("compacting", 0), ("transactions", 0)]
        self.producers = [Producer({**source.client, "enable.idempotence": True, "compression.type": it, "linger.ms": 50}) for it in CODECS]
        self.producers.append(Producer({**source.client, "retries": 0}))

    def prepare(self) -> None:
        create(self.source, "codecs", 2, {"max.message.bytes": "2000000"})
        create(self.source, "transactions", 2, {"retention.ms": "-1"})
        create(self.source, "append-time", 1, {"message.timestamp.type": "LogAppendTime"})
        create(self.source, "compacting", 1, COMPACTED)
        create(self.source, "cleaned", 1, COMPACTED)
        create(self.source, "empty", 1, {})
        create(self.source, "trimmed", len(CODECS), {})
        for number, codec in enumerate(CODECS):
            one_batch = Producer({**self.source.client, "compression.type": codec, "linger.ms": 60_000, "batch.num.messages": 100})
            self.send(one_batch, ("trimmed", number), 100, [])
            assert one_batch.flush(PATIENCE_SECONDS) == 0
            results(self.source.admin.delete_records([TopicPartition("trimmed", number, LOG_START)]))
        for producer in self.producers * 3:
            self.send(producer, ("cleaned", 0), 100, [])
            assert producer.flush(PATIENCE_SECONDS) == 0

        def is_cleaned() -> bool:
            self.send(self.producers[0], ("cleaned", 0), 1, [])
            assert self.producers[0].flush(PATIENCE_SECONDS) == 0
            log = read(consumer(self.source), [("cleaned", 0)])["cleaned", 0]
            return log[-1].offset - len(log) > 500

        until("the cleaning", is_cleaned)
        # Without further cleaning, both sides must have the same records.
        configure(self.source, "cleaned", "min.compaction.lag.ms", "999999999")

    def plain(self) -> None:
        while not self.stop.wait(0.05):
            producer = self.random.choice(self.producers)
            producer.poll(0)
            if len(producer) < 200:
                self.send(producer, self.random.choice(self.partitions), self.random.randint(1, 40), self.acknowledged)
        assert not any(it.flush(PATIENCE_SECONDS) for it in self.producers), "the source does not answer"

    def transactions(self) -> None:
        for _ in range(10):
            # After an error, the outcome is unknown. The next producer ends the transaction.
            with suppress(KafkaException):
                producer = Producer({**self.source.client, "transactional.id": "load", "compression.type": self.random.choice(CODECS)})
                producer.init_transactions(PATIENCE_SECONDS)
                while not self.stop.wait(0.1):
                    self.transact(producer, commit=self.random.random() < 0.6)
                self.transact(producer, commit=False)
                return
        raise AssertionError("the transactions keep failing")

    def transact(self, producer: Producer, commit: bool) -> None:
        written: Written = []
        producer.begin_transaction()
        for number in range(2):
            self.send(producer, ("transactions", number), self.random.randint(1, 15), written)
        producer.flush(PATIENCE_SECONDS)
        (producer.commit_transaction if commit else producer.abort_transaction)(PATIENCE_SECONDS)
        (self.acknowledged if commit else self.aborted).extend(written)

    def send(self, producer: Producer, partition: Partition, count: int, written: Written) -> None:
        topic, number = partition
        for _ in range(count):
            content = self.content(topic)

            def delivered(error: Any, _: Any, content: Content = content) -> None:
                if not error:
                    written.append((partition, content))

            producer.produce(topic, content.value, content.key, number, delivered, timestamp=content.timestamp, headers=list(content.headers))

    def content(self, topic: str) -> Content:
        timestamp, choice = next(self.timestamps), self.random.choice
        data = self.random.randbytes(self.random.randint(1, 60))
        if topic in ("cleaned", "compacting"):
            key: Any = b"%d" % self.random.randrange(300)
        else:
            key = b"%d" % timestamp if topic == "append-time" else choice([None, b"", data])
        headers = choice([(), (("trace", data),), (("twice", b""), ("twice", None), ("größe", data))])
        return Content(timestamp, key, choice([None, b"", data, data * 30]), headers)

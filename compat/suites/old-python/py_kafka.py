"""pykafka 2.8. Its groups with members are those of Kafka 0.9; the older ones want ZooKeeper."""
import datetime
import json
import sys
from typing import Any, Dict, List, Optional

from driver import Reader, pair, serve, text
from pykafka import KafkaClient, Topic
from pykafka.common import CompressionType, OffsetType

CODECS = {None: CompressionType.NONE, "gzip": CompressionType.GZIP, "snappy": CompressionType.SNAPPY, "lz4": CompressionType.LZ4}


class Consumer(Reader):
    def __init__(self, consumer: Any) -> None:
        self.consumer = consumer

    def poll(self) -> List[Dict[str, Any]]:
        messages = []
        while True:
            message = self.consumer.consume(block=True)    # waits for consumer_timeout_ms
            if message is None:
                return messages
            messages.append({"partition": message.partition_id, "offset": message.offset, "key": text(message.partition_key),
                             "value": text(message.value), "timestamp": message.timestamp or None, "headers": []})

    def assigned(self) -> List[int]:
        return list(self.consumer.partitions)

    def close(self) -> None:
        self.consumer.stop()


class Library:
    def __init__(self, address: str, settings: Dict[str, Any]) -> None:
        self.address, self.settings = address, settings
        self.accepts_gaps = settings.pop("compacted_topic", False)         # a setting of the consumer
        self.client = None  # type: Optional[KafkaClient]

    def topic(self, topic: str) -> Topic:
        self.client = KafkaClient(hosts=self.address, **self.settings)     # topics do not keep it alive
        return self.client.topics[topic.encode()]

    def produce(self, topic: str, partition: int, values: List[Optional[str]], codec: Optional[str] = None,
                timestamp: Optional[int] = None, acks: int = 1) -> List[int]:
        found = self.topic(topic)
        when = datetime.datetime.utcfromtimestamp(timestamp / 1000) if timestamp else None
        with found.get_producer(compression=CODECS[codec], linger_ms=20, delivery_reports=True, max_retries=3, required_acks=acks,
                                partitioner=lambda partitions, key: found.partitions[partition]) as producer:
            for key, value in map(pair, values):
                producer.produce(value, partition_key=key, timestamp=when)
            offsets = []
            for _ in values:
                message, error = producer.get_delivery_report(timeout=20)
                if error:
                    raise error
                offsets.append(message.offset)
        return sorted(offsets)

    def reader(self, topic: str) -> Reader:
        return Consumer(self.topic(topic).get_simple_consumer(consumer_timeout_ms=200, auto_offset_reset=OffsetType.EARLIEST,
                                                              compacted_topic=self.accepts_gaps))

    def member(self, group: str, topic: str) -> Reader:
        return Consumer(self.topic(topic).get_balanced_consumer(
            group.encode(), managed=True, auto_commit_enable=True, auto_commit_interval_ms=200, consumer_timeout_ms=200,
            heartbeat_interval_ms=500, auto_offset_reset=OffsetType.EARLIEST, reset_offset_on_start=False))

    def ends(self, topic: str) -> List[List[int]]:
        found = self.topic(topic)
        first, last = found.earliest_available_offsets(), found.latest_available_offsets()
        return [[first[p].offset[0], last[p].offset[0]] for p in sorted(first)]


serve(Library(sys.argv[1], json.loads(sys.argv[2])))

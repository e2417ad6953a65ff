"""The driver for aiokafka."""
from __future__ import annotations

import asyncio
from typing import Any

import task
from aiokafka import AIOKafkaConsumer, AIOKafkaProducer, TopicPartition
from aiokafka.helpers import create_ssl_context

SETTINGS: dict[str, Any] = {"bootstrap_servers": task.ADDRESS}
if task.CA:
    SETTINGS |= {"security_protocol": "SSL", "ssl_context": create_ssl_context(cafile=task.CA)}


async def main() -> None:
    try:
        if task.PRODUCES:
            await asyncio.gather(*map(produce, task.SHARES))
        else:
            consumers = await asyncio.gather(*map(start_reader, task.READERS))
            task.write("ready\n")
            await asyncio.gather(*(consume(*it) for it in enumerate(consumers)))
    except Exception as error:
        task.fail(repr(error))


async def produce(numbers: range) -> None:
    async with AIOKafkaProducer(**SETTINGS, compression_type=None if task.CODEC == "none" else task.CODEC) as producer:
        deliveries = []
        for number in numbers:
            if task.pauses_before(number):
                await asyncio.sleep(task.PAUSE_SECONDS)
            deliveries.append(await producer.send(task.TOPIC, task.value(number), partition=number % task.PARTITIONS))
        for delivery in deliveries:
            await delivery


async def start_reader(partitions: list[int]) -> AIOKafkaConsumer:
    consumer = AIOKafkaConsumer(**SETTINGS)
    await consumer.start()
    assigned = [TopicPartition(task.TOPIC, it) for it in partitions]
    consumer.assign(assigned)
    for partition in assigned:
        consumer.seek(partition, 0)
    return consumer


async def consume(reader: int, consumer: AIOKafkaConsumer) -> None:
    while True:
        batches = await consumer.getmany(timeout_ms=1000)
        task.report(reader, ((it.partition, it.value) for batch in batches.values() for it in batch))


if __name__ == "__main__":
    asyncio.run(main())

"""read_aiokafka.py ADDR TOPIC: prints the values of a topic."""
import asyncio
import sys

from aiokafka import AIOKafkaConsumer


async def main(address: str, topic: str) -> None:
    async with AIOKafkaConsumer(topic, bootstrap_servers=address, auto_offset_reset="earliest") as consumer:
        async for record in consumer:
            print(record.value, flush=True)


asyncio.run(main(*sys.argv[1:]))

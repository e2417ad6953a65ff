"""read_aiokafka.py ADDR TOPIC [ISOLATION]: prints the values of a topic."""
import asyncio
import sys

from aiokafka import AIOKafkaConsumer


async def main(address: str, topic: str, isolation: str = "read_uncommitted") -> None:
    async with AIOKafkaConsumer(topic, bootstrap_servers=address, auto_offset_reset="earliest", isolation_level=isolation) as consumer:
        async for record in consumer:
            print((record.value or b"").decode(), flush=True)


asyncio.run(main(*sys.argv[1:]))

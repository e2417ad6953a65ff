"""The number of records in a case. It is as high as the client's speed allows, if a case is to take about ten seconds on two cores."""
from __future__ import annotations

from typing import NamedTuple

from cases import Case

MB = 1_000_000
# Readers that start behind get nearly twice a quarter of the largest budget.
BEHIND_BYTES, AT_END_BYTES = 120 * MB, 40 * MB
# The limit for all readers together, which matters if they share partitions.
READ_BYTES_MAX = 600 * MB
# Many producers with many partitions send each record in a batch of its own.
BATCHES_MAX = 20_000
# The produce requests that can follow each other in some five seconds.
ROUND_TRIPS_SINGLE, ROUND_TRIPS_CLUSTER = 2000, 25


class Speed(NamedTuple):
    records_max: int
    # With its defaults, a producer has this many unacknowledged bytes: for one partition, and for all.
    partition_bytes: int
    total_bytes: int
    # The batches of one partition that can be unacknowledged.
    batches: int


SPEEDS = {
    "java": Speed(200_000, 50_000, 5 * MB, 5),
    "librdkafka": Speed(100_000, 5 * MB, 5 * MB, 5),
    "franz-go": Speed(300_000, 4 * MB, 100 * MB, 4),
    "sarama": Speed(200_000, MB, 100 * MB, 1),
    "kafkajs": Speed(25_000, MB // 2, 8 * MB, 1),
    "aiokafka": Speed(25_000, 10_000, MB, 1),
    # The driver is a debug build.
    "ottla-client": Speed(50_000, 300_000, 5 * MB, 5),
}


def record_count(case: Case, scale: float) -> int:
    count = BEHIND_BYTES // case.size if case.label else affordable_count(case)
    return max(2, round(count * scale))


def affordable_count(case: Case) -> int:
    speed = SPEEDS[case.client]
    readers_per_partition = max(1, case.clients // case.partitions)
    in_flight_bytes = min(case.partitions * max(speed.partition_bytes, speed.batches * case.size), max(speed.total_bytes, case.size))
    round_trips = ROUND_TRIPS_CLUSTER if case.cluster else ROUND_TRIPS_SINGLE
    limits = [
        # Each producer gets a record, unless another limit is lower.
        max(case.clients, (BEHIND_BYTES if case.behind else AT_END_BYTES) // case.size),
        READ_BYTES_MAX // case.size // readers_per_partition,
        speed.records_max // readers_per_partition,
        round_trips * case.clients * in_flight_bytes // case.size,
    ]
    if case.clients * case.partitions >= BATCHES_MAX:
        limits.append(min(BATCHES_MAX, speed.records_max // 5))
    if (case.client, case.codec) == ("kafkajs", "lz4"):
        # The add-on allocates megabytes for each batch, so a response with a thousand batches keeps it busy for ten seconds.
        limits.append(4000)
    return min(limits)

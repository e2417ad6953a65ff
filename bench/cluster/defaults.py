#!/usr/bin/env python3
"""Measures a cluster with Java's producer, whose settings all keep their defaults. README.md explains the cases.

Needs Postgres's programs and Java. All servers listen on loopback, and end with this script.
"""

import argparse
import asyncio
import os
import re
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Callable
from contextlib import ExitStack, suppress
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[2] / "compat/suites"))
from launcher import free_address, free_port, until
from machine import Child, Machine, send, sql, succeeds, url

BUCKET_DELAY = 0.1
KEYS = {"AWS_ACCESS_KEY_ID": "benchmark", "AWS_SECRET_ACCESS_KEY": "benchmark"}


async def relay(port: int, target: int) -> None:
    """Passes HTTP on, and delays the beginning of each response."""

    async def copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter, delay: float) -> None:
        with suppress(OSError):
            while data := await reader.read(1 << 20):
                if data.startswith(b"HTTP/1.1 "):
                    await asyncio.sleep(delay)
                writer.write(data)
                await writer.drain()
        writer.close()

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        answers, requests = await asyncio.open_connection("127.0.0.1", target, limit=1 << 20)
        await asyncio.gather(copy(reader, requests, 0), copy(answers, writer, BUCKET_DELAY))

    await (await asyncio.start_server(serve, "127.0.0.1", port, limit=1 << 20)).serve_forever()


class Cluster(Machine):
    """Postgres with a synchronous standby if one is wanted, MinIO behind the relay, and brokers."""

    def __init__(self, options: argparse.Namespace, stack: ExitStack, has_standby: bool) -> None:
        super().__init__(stack, options)
        self.databases = [free_address() for _ in range(1 + has_standby)]
        self.primary = self.start_postgres(self.databases[0])
        if has_standby:
            self.start_postgres(self.databases[1], primary=self.databases[0])
            sql(self.databases[0], "ALTER SYSTEM SET synchronous_standby_names = '*'")
            sql(self.databases[0], "SELECT pg_reload_conf()")
        minio, self.bucket_port = free_port(), free_port()
        os.makedirs(f"{self.directory}/s3/bucket")
        login = {"MINIO_ROOT_USER": "benchmark", "MINIO_ROOT_PASSWORD": "benchmark", "MINIO_BROWSER": "off", "MINIO_UPDATE": "off"}
        self.start(options.minio, "server", "s3", "--address", f"127.0.0.1:{minio}", variables=login)
        until("MinIO", lambda: succeeds("curl", "-sf", f"http://127.0.0.1:{minio}/minio/health/cluster"))
        threading.Thread(target=asyncio.run, args=[relay(self.bucket_port, minio)], daemon=True).start()
        self.addresses = [free_address() for _ in range(3)]
        self.brokers: dict[int, Child] = {}

    def add_broker(self, node: int, binary: str) -> None:
        variables = {**KEYS, "AWS_ENDPOINT_URL": f"http://127.0.0.1:{self.bucket_port}"}
        self.brokers[node] = self.start_broker(binary, node, self.addresses[node], url(*self.databases), "--bucket=s3://bucket/p", variables=variables)
        self.wait_for_broker(self.addresses[node])

    def produce(self, partitions: int, per_second: int, seconds: int, meanwhile: Callable[[], object] = lambda: None) -> str:
        """Sends records of 1 KB to a new topic, and checks their number. With a negative rate, sends as fast as it can."""
        topic, records = f"t{time.monotonic_ns()}", abs(per_second) * seconds
        servers = ",".join(self.addresses[node] for node in self.brokers)
        assert succeeds(self.options.ottla, "topic", "create", topic, "--partitions", str(partitions), "-b", servers)
        # Random payloads would cost the producer more time than the broker needs.
        with open(payload := f"{self.directory}/payload", "w") as file:
            file.write(os.urandom(500).hex())
        command = ["java", "-cp", f"{self.options.kafka}/*", "org.apache.kafka.tools.ProducerPerformance"]
        command += ["--topic", topic, "--num-records", str(records), "--payload-file", payload, "--throughput", str(max(per_second, -1))]
        with subprocess.Popen([*command, "--bootstrap-server", servers], stdout=subprocess.PIPE, stderr=subprocess.DEVNULL) as producer:
            meanwhile()
            output = producer.communicate()[0].decode()
        found = re.search(r"([\d.]+) records/sec.* ([\d.]+) ms max latency, (\d+) ms 50th.* (\d+) ms 99th", output)
        assert found, output
        consume = [self.options.ottla, "consume", topic, "--from", "beginning", "--until", "end", "-b", servers]
        stored = subprocess.run(consume, capture_output=True, check=True).stdout.count(b"\n")
        assert stored == records, f"{stored} of {records} records are stored"
        return f"{float(found[1]) / 1000:.1f} MB/s, p50 {found[3]} ms, p99 {found[4]} ms, longest {float(found[2]) / 1000:.1f} s"


def rates(cluster: Cluster) -> None:
    cluster.add_broker(0, cluster.options.ottla)
    for partitions, required in [(1, 4000), (12, 20_000)]:
        print(f"{partitions} partitions, unlimited:", cluster.produce(partitions, -required, 25), flush=True)
        print(f"{partitions} partitions, half the required rate:", cluster.produce(partitions, required // 2, 12), flush=True)


def stall(cluster: Cluster, case: str) -> None:
    for node in range(3):
        cluster.add_broker(node, cluster.options.old if case == "upgrade" else cluster.options.ottla)

    def fault() -> None:
        time.sleep(4)
        if case == "upgrade":
            for node in range(3):
                cluster.brokers[node].terminate()
                cluster.brokers[node].wait()
                cluster.add_broker(node, cluster.options.ottla)
                time.sleep(2)
        elif case == "frozen-broker":
            send(cluster.brokers[2], signal.SIGSTOP)
        else:
            send(cluster.primary, signal.SIGSTOP if case == "frozen-primary" else signal.SIGKILL)
            sql(cluster.databases[1], "SELECT pg_promote()")

    print(f"{case}:", cluster.produce(6, 500, 15, fault), flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("cases", nargs="+", choices=["rates", "killed-primary", "frozen-primary", "frozen-broker", "upgrade"])
    for name, meaning in [("ottla", "the binary"), ("minio", "MinIO's binary"), ("kafka", "the directory with Apache Kafka's jars")]:
        parser.add_argument(f"--{name}", required=True, type=os.path.abspath, help=meaning)
    parser.add_argument("--old", type=os.path.abspath, help="the binary that the case upgrade replaces")
    parser.add_argument("--verbose", action="store_true", help="show the output of the servers")
    options = parser.parse_args()
    if "upgrade" in options.cases and not options.old:
        parser.error("the case upgrade needs --old")
    for case in options.cases:
        with ExitStack() as stack:
            cluster = Cluster(options, stack, has_standby=case.endswith("primary"))
            if case == "rates":
                rates(cluster)
            else:
                stall(cluster, case)


main()

"""Runs Kafka's programs through Programs.java."""
from __future__ import annotations

import struct
import subprocess
import sys
from pathlib import Path
from typing import IO

TOOLS = "org.apache.kafka.tools."
PROGRAMS = {
    "kafka-acls": TOOLS + "AclCommand",
    "kafka-broker-api-versions": TOOLS + "BrokerApiVersionsCommand",
    "kafka-client-metrics": TOOLS + "ClientMetricsCommand",
    "kafka-cluster": TOOLS + "ClusterTool",
    "kafka-configs": TOOLS + "ConfigCommand",
    "kafka-console-consumer": TOOLS + "consumer.ConsoleConsumer",
    "kafka-console-producer": TOOLS + "ConsoleProducer",
    "kafka-console-share-consumer": TOOLS + "consumer.ConsoleShareConsumer",
    "kafka-consumer-groups": TOOLS + "consumer.group.ConsumerGroupCommand",
    "kafka-delete-records": TOOLS + "DeleteRecordsCommand",
    "kafka-features": TOOLS + "FeatureCommand",
    "kafka-get-offsets": TOOLS + "GetOffsetShell",
    "kafka-groups": TOOLS + "GroupsCommand",
    "kafka-leader-election": TOOLS + "LeaderElectionCommand",
    "kafka-log-dirs": TOOLS + "LogDirsCommand",
    "kafka-metadata-quorum": TOOLS + "MetadataQuorumCommand",
    "kafka-reassign-partitions": TOOLS + "reassign.ReassignPartitionsCommand",
    "kafka-share-consumer-perf-test": TOOLS + "ShareConsumerPerformance",
    "kafka-share-groups": TOOLS + "consumer.group.ShareGroupCommand",
    "kafka-topics": TOOLS + "TopicCommand",
    "kafka-transactions": TOOLS + "TransactionsCommand",
    "kafka-verifiable-share-consumer": TOOLS + "VerifiableShareConsumer",
    "share": "queues.Share",  # queues/run compiles it into the working directory
}


class Java:
    """A Java process that runs Kafka's programs. Their standard error goes to `errors`, or else into their output."""

    def __init__(self, address: str, jars: str, errors: IO[str] | None = None) -> None:
        options = ["-Xmx256m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Dlog4j2.configurationFile=log4j2.properties"]
        options.append(f"-Dseparate.errors={errors is not None}")
        command = ["java", *options, "-cp", jars + "/*:.", str(Path(__file__).with_name("Programs.java")), address]
        self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=errors)

    def run(self, words: list[str]) -> tuple[int, str]:
        """Returns the exit code and the output."""
        assert self.process.stdin and self.process.stdout
        self.process.stdin.write(("\t".join(words) + "\n").encode())
        self.process.stdin.flush()
        head = self.process.stdout.read(8)
        if len(head) < 8:
            sys.exit("the process of Kafka's programs ended")
        code, size = struct.unpack(">ii", head)
        return code, self.process.stdout.read(size).decode()

"""Starts one broker or a cluster, and a Prometheus with manual.yaml. Checks the results of queries, in a cluster also after a kill."""

import json
import sys
import time
import urllib.parse
import urllib.request
from contextlib import ExitStack
from pathlib import Path

from clusters import BROKER_COUNT, IS_CLUSTER
from launcher import Process
from scraped import PARTITIONS, start_broker, use

PROMETHEUS, PORT = sys.argv[1:]
PODS = 'namespace="kafka",strimzi_io_cluster="ottla",kubernetes_pod_name=~"ottla-.*"'


def query(text: str) -> list[float]:
    url = f"http://127.0.0.1:{PORT}/api/v1/query?{urllib.parse.urlencode({'query': text})}"
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(url, timeout=30) as response:
        return [float(it["value"][1]) for it in json.load(response)["data"]["result"]]


def differences(expected: dict[str, int]) -> list[str]:
    try:
        return [f"{text} is {found}, not {value}" for text, value in expected.items() if (found := query(text)) != [value]]
    except OSError as error:  # Prometheus may still be starting.
        return [str(error)]


def expect(expected: dict[str, int]) -> None:
    """Waits for scrapes with which all queries have their values."""
    deadline = time.monotonic() + 60
    while wrong := differences(expected):
        assert time.monotonic() < deadline, wrong
        time.sleep(0.5)


def gauges(brokers: int) -> dict[str, int]:
    return {
        "sum(up)": 2 * brokers,
        "kafka_brokers": brokers,
        f"count(kafka_server_replicamanager_leadercount{{{PODS}}} > 0)": brokers,
        "sum(kafka_server_replicamanager_leadercount)": PARTITIONS,
        "sum(kafka_controller_kafkacontroller_activecontrollercount)": 1,
        "sum(kafka_controller_kafkacontroller_globalpartitioncount)": PARTITIONS,
        "sum(kafka_controller_kafkacontroller_offlinepartitionscount)": 0,
        "sum(kafka_cluster_partition_atminisr)": PARTITIONS if brokers == 1 else 0,
        "sum(kafka_coordinator_group_groupmetadatamanager_numgroupsstable)": 0,
        "count(kafka_log_log_size > 0)": PARTITIONS,
        'kafka_topic_partitions{topic="t"}': PARTITIONS,
        "sum(kafka_topic_partition_replicas)": brokers * PARTITIONS,
        "sum(kafka_topic_partition_current_offset)": 3 * PARTITIONS,
        "sum(kafka_consumergroup_current_offset)": PARTITIONS,
        "sum by (consumergroup, topic) (kafka_consumergroup_lag)": 2 * PARTITIONS,
        "sum by (consumergroup, topic) (kafka_consumergroup_lag_sum)": 2 * PARTITIONS,
        'kafka_consumergroup_members{consumergroup="g"}': 0,
    }


def main() -> None:
    with ExitStack() as running:
        brokers = [start_broker(running, node) for node in range(BROKER_COUNT)]
        targets = [urllib.parse.urlsplit(it.url).netloc for it in brokers]
        before, after = Path("manual.yaml").read_text().split('["127.0.0.1:9080"]')
        Path("prometheus.yaml").write_text("global: { scrape_interval: 2s }\n" + before + json.dumps(targets) + after)
        command = [PROMETHEUS, "--config.file=prometheus.yaml", "--storage.tsdb.path=series", f"--web.listen-address=127.0.0.1:{PORT}"]
        running.enter_context(Process(Path("scraper"), command)).wait_for_listener(f"127.0.0.1:{PORT}")
        use(brokers[-1].address, "g")
        expect({
            **gauges(BROKER_COUNT),
            'sum(kafka_server_brokertopicmetrics_messagesin_total{topic="t"})': 3 * PARTITIONS,
            'sum(kafka_server_brokertopicmetrics_messagesin_total{topic=""})': 3 * PARTITIONS,
            'sum(kafka_server_brokertopicmetrics_bytesin_total{topic="t"}) - sum(kafka_log_log_size)': 0,
        })
        if IS_CLUSTER:
            brokers[0].process.kill()  # It is the controller.
            expect(gauges(BROKER_COUNT - 1))


if __name__ == "__main__":
    main()

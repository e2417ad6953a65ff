"""Starts one broker or a cluster, produces and consumes, and checks each broker's metrics with Prometheus's parser."""

import time
import urllib.request
from contextlib import ExitStack
from typing import Callable

from clusters import BROKER_COUNT, IS_CLUSTER
from prometheus_client.parser import text_string_to_metric_families
from scraped import PARTITIONS, start_broker, use

GROUP = 'a "b", c\\n} ü'
SHARDS = 1024
# The values of samples, by their name and the values of their labels.
Samples = dict[tuple[str, ...], float]


def scrape(url: str) -> Samples:
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(f"{url}/metrics") as response:
        families = list(text_string_to_metric_families(response.read().decode()))
    samples: Samples = {}
    for family in families:
        assert family.documentation and family.type in ("counter", "gauge", "histogram"), family
        for sample in family.samples:
            key = (sample.name, *sample.labels.values())
            assert key not in samples, sample
            samples[key] = sample.value
    return samples


def values(brokers: list[Samples], *key: str) -> list[float]:
    return [it.get(key, 0) for it in brokers]


def scrape_until(urls: list[str], key: tuple[str, ...], is_right: Callable[[list[float]], bool]) -> list[Samples]:
    """The samples of all brokers, as soon as their values of one series are right."""
    deadline = time.monotonic() + 30
    while not is_right(found := values(brokers := [scrape(it) for it in urls], *key)):
        assert time.monotonic() < deadline, f"{key} is {found}"
        time.sleep(0.1)
    return brokers


def check(address: str, urls: list[str]) -> None:
    if IS_CLUSTER:  # Wait for the balance, because counters do not move with a partition.
        scrape_until(urls, ("ottla_cluster_shards",), lambda it: sum(it) == SHARDS and min(it) >= SHARDS // BROKER_COUNT - 1)
    use(address, GROUP)
    brokers = scrape_until(urls, ("ottla_group_lag_records", GROUP, "t"), lambda it: sum(it) == 2 * PARTITIONS)
    led = values(brokers, "ottla_partitions")
    assert sum(led) == PARTITIONS and all(led), led
    assert sum(values(brokers, "ottla_topics")) == 1
    assert values(brokers, "ottla_topic_records_total", "t") == [3 * it for it in led]
    for samples in brokers:
        buckets = [value for key, value in samples.items() if key[:2] == ("ottla_request_seconds_bucket", "Produce")]
        assert buckets == sorted(buckets) and buckets[-1] == samples["ottla_requests_total", "Produce"], buckets
        assert any(key[0].startswith(("ottla_disk_", "ottla_wal_")) for key in samples) != IS_CLUSTER
        if IS_CLUSTER:
            assert samples["ottla_cluster_brokers",] == BROKER_COUNT and samples["ottla_cluster_out_of_touch",] == 0
            assert samples["ottla_cluster_commit_seconds_count",] > 0


def main() -> None:
    with ExitStack() as running:
        brokers = [start_broker(running, node) for node in range(BROKER_COUNT)]
        check(brokers[-1].address, [it.url for it in brokers])


main()

"""Starts the broker in the argument, uses it, and checks what Prometheus's parser makes of its metrics."""

import re
import subprocess
import sys
import time
import urllib.request

from prometheus_client.parser import text_string_to_metric_families

OTTLA = sys.argv[1]
GROUP = 'a "b", c\\n} ü'


def scrape(url: str) -> dict[tuple[str, ...], float]:
    """The samples by their name and the values of their labels."""
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(f"{url}/metrics") as response:
        families = list(text_string_to_metric_families(response.read().decode()))
    samples: dict[tuple[str, ...], float] = {}
    for family in families:
        assert family.documentation and family.type in ("counter", "gauge", "histogram"), family
        for sample in family.samples:
            key = (sample.name, *sample.labels.values())
            assert key not in samples, sample
            samples[key] = sample.value
    return samples


def check(address: str, url: str) -> None:
    for words in (["topic", "create", "t"], ["produce", "t"], ["consume", "t", "--group", GROUP, "--count", "1"]):
        subprocess.run([OTTLA, *words, "-b", address], input=b"1\n2\n3\n", check=True)
    deadline = time.monotonic() + 10
    while (samples := scrape(url)).get(("ottla_group_lag_records", GROUP, "t")) != 2:
        assert time.monotonic() < deadline, [key for key in samples if "lag" in key[0]]
        time.sleep(0.1)
    assert samples["ottla_topic_records_total", "t"] == 3
    buckets = [value for key, value in samples.items() if key[:2] == ("ottla_request_seconds_bucket", "Produce")]
    assert buckets == sorted(buckets) and buckets[-1] == samples["ottla_requests_total", "Produce"], buckets


def main() -> None:
    serve = [OTTLA, "serve", "--listen", "127.0.0.1:0", "--set", "http.listen=127.0.0.1:0"]
    with subprocess.Popen(serve, stdout=subprocess.PIPE, text=True) as broker:
        try:
            found = (match[1] for line in broker.stdout or [] if (match := re.match(r" *(?:listening on|console) +(\S+)", line)))
            check(*sorted([next(found), next(found)]))
        finally:
            broker.terminate()


main()

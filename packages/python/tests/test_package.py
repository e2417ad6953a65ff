"""What the manual's example leaves out. `.ci/check-test-packages` runs this against the installed wheel."""

import json
import socket
import subprocess
import sys
from urllib.request import ProxyHandler, build_opener

import ottla
import pytest


def get(kafka, path):
    return json.load(build_opener(ProxyHandler({})).open(f"{kafka.http}/api/v1/{path}"))


def is_open(address):
    host, port = address.split(":")
    with socket.socket() as probe:
        return probe.connect_ex((host, int(port))) == 0


def test_the_command_is_installed(kafka):
    subprocess.run([sys.executable, "-m", "ottla", "topic", "create", "orders", "-b", kafka.bootstrap], check=True)
    assert get(kafka, "topics")["total"] == 1
    with pytest.raises(ottla.OttlaError, match="faults are off"):
        kafka.kill()


@pytest.mark.ottla(faults=True, settings={"node.id": 4, "auto.create.topics.enable": False}, args=["--mqtt"])
def test_every_fault_reaches_the_broker(kafka):
    assert kafka.brokers == {4: kafka.bootstrap}
    kafka.kill(4)
    assert not is_open(kafka.mqtt)
    kafka.restart(4)
    assert is_open(kafka.mqtt)
    kafka.freeze(4)
    with pytest.raises(OSError, match="503"):
        get(kafka, "topics")
    kafka.thaw(4)
    kafka.fill_disk()
    assert "disk" in json.dumps(get(kafka, "findings"))
    kafka.free_disk()
    with pytest.raises(ottla.OttlaError, match='"a/b c" has no members'):
        kafka.rebalance("a/b c")
    rule = kafka.add_rule(request="Fetch", topic="orders", partition=0, error="NOT_LEADER_OR_FOLLOWER")
    assert get(kafka, "faults/rules")["items"][0]["partition"] == 0
    assert rule.hits() == 0
    rule.remove()
    assert get(kafka, "faults/rules") == {"items": []}
    kafka.kill_without_takeover(4)
    assert not is_open(kafka.mqtt)


def test_errors_say_what_to_do(monkeypatch):
    with pytest.raises(ottla.OttlaError, match="did you mean num.partitions"):
        ottla.start(settings={"num.partition": 3})
    monkeypatch.setenv("OTTLA_BINARY", "/nowhere/ottla")
    with pytest.raises(ottla.OttlaError, match="cannot run /nowhere/ottla.*OTTLA_BINARY"):
        ottla.start()


def test_a_broker_does_not_outlive_a_killed_test(tmp_path, monkeypatch):
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    program = "import os, ottla; broker = ottla.start(); print(broker.bootstrap, flush=True); os.kill(os.getpid(), 9)"
    # The broker has the same standard error, so this also waits for its end.
    killed = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, timeout=60, check=False)
    assert killed.stdout.startswith("127.0.0.1:")
    assert list(tmp_path.iterdir()) == []


@pytest.mark.ottla(settings={"num.partitions": 3, "node.id": 2}, args=["--mqtt", "--memory", "64MiB"])
class TestMarkers:
    @pytest.mark.ottla(settings={"node.id": 5}, args=["--memory=48MiB"])
    def test_a_marker_adds_to_the_outer_one(self, kafka):
        values = {it["name"]: it["value"] for it in get(kafka, "settings")["items"]}
        assert [values[name] for name in ("num.partitions", "node.id", "memory.budget")] == ["3", "5", str(48 << 20)]
        assert is_open(kafka.mqtt)

    @pytest.mark.ottla(settings={}, args=[])
    def test_empty_options_drop_the_outer_ones(self, kafka):
        assert (list(kafka.brokers), kafka.mqtt) == ([0], "")

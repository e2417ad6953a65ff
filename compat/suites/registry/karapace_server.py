"""Runs the Karapace in the cache of compat/."""
import json
import os
import socket
import subprocess
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from rest import Registry

HOME = Path(os.environ.get("CACHE", Path(__file__).parents[2] / ".cache"), "karapace").resolve()
# Karapace has no setting that stops it from sending metrics to port 8125.
MAIN = "from karapace import karapace_all, statsd; statsd.StatsClient._send = lambda *_: None; karapace_all.main()"


@contextmanager
def karapace(brokers: str) -> Iterator[Registry]:
    """Yields a Karapace that has read the topic _schemas and accepts changes."""
    with socket.create_server(("127.0.0.1", 0)) as server:
        port = server.getsockname()[1]
    settings = {"bootstrap_uri": brokers.split(",")[0], "karapace_registry": True, "host": "127.0.0.1", "advertised_hostname": "127.0.0.1",
                "port": port, "log_level": "WARNING"}
    registry = Registry(f"http://127.0.0.1:{port}")
    with tempfile.TemporaryDirectory() as directory, open(f"{directory}/log", "w") as log:
        Path(directory, "settings.json").write_text(json.dumps(settings))
        command = [f"{HOME}/venv/bin/python", "-c", MAIN, "settings.json"]
        with subprocess.Popen(command, cwd=directory, env={"PYTHONPATH": str(HOME)}, stdout=log, stderr=log) as process:
            try:
                end = time.monotonic() + 150
                while not is_ready(registry):
                    assert process.poll() is None and time.monotonic() < end, f"Karapace does not start: {Path(log.name).read_text()[-600:]}"
                    time.sleep(0.2)
                yield registry
            finally:
                process.kill()


def is_ready(registry: Registry) -> bool:
    with suppress(OSError):
        health = registry.answer("GET", "/_health")[1]
        return bool(health.get("schema_registry_ready") and health.get("schema_registry_is_primary"))
    return False

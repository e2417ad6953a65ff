"""The brokers of one address: the first one, its replacement, and the cluster that they grow into."""
from __future__ import annotations

import os
import re
import shutil
import subprocess
import urllib.request
from pathlib import Path
from urllib.parse import urlsplit

from launcher import Process, free_address, until

WORK, LOGS = Path(os.environ["WORK"]), Path(os.environ["LOGS"])
CLUSTER = ["--cluster", os.environ["DATABASE"], "--bucket", "s3://ottla/cluster"]
PASSWORD = {"PGPASSWORD": urlsplit(os.environ["DATABASE"]).password or ""}
HTTP = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def ottla(address: str, *arguments: str) -> str:
    done = subprocess.run([os.environ["OTTLA"], *arguments, "-b", address], capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    return done.stdout


class Server:
    """A single broker with `--failover`. It has its own directory and its own console."""

    def __init__(self, name: str, address: str, mqtt_address: str, further: dict[str, str] | None = None,
                 variables: dict[str, str] | None = None) -> None:
        self.address, self.mqtt_address = address, mqtt_address
        self.data, self.config, self.http = WORK / name, WORK / f"{name}.toml", free_address()
        settings = {"data": self.data, "listeners": f"PLAINTEXT://{address}", "mqtt.listen": mqtt_address, "http.listen": self.http,
                    "bucket.url": "s3://ottla/backup", "log.retention.check.interval.ms": 5000, **(further or {})}
        self.config.write_text("".join(f'"{name}" = "{value}"\n' for name, value in settings.items()))
        self.process = Process(LOGS / f"{name}.log", [os.environ["OTTLA"], "serve", "--config", str(self.config), "--failover"], variables)

    def is_ready(self) -> bool:
        """Raises an OSError while the broker waits."""
        self.process.output()
        with HTTP.open(f"http://{self.http}/readyz", timeout=30) as answer:
            return bool(answer.status == 200)

    def metric(self, name: str) -> float | None:
        with HTTP.open(f"http://{self.http}/metrics", timeout=30) as answer:
            found = re.search(rf"^{name} (\S+)", answer.read().decode(), re.MULTILINE)
        return float(found[1]) if found else None

    def await_backup(self) -> None:
        """Waits until the bucket has all records, and is the only place of some."""
        until("the backup", lambda: self.metric("ottla_backup_lag_bytes") == 0 and self.metric("ottla_backup_remote_bytes"), 1800)

    def die(self) -> None:
        self.process.kill()
        shutil.rmtree(self.data)

    def run_import(self, log_name: str, code: int, *flags: str) -> str:
        command = [os.environ["OTTLA"], "cluster", "import", str(self.data), "--config", str(self.config), *CLUSTER, *flags]
        done = subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, env=os.environ | PASSWORD)
        (LOGS / f"{log_name}.log").write_text(done.stdout)
        assert done.returncode == code, f"the import ended with {done.returncode}: {done.stdout[-2000:]}"
        return done.stdout

    def delete_data_and_backup(self) -> None:
        shutil.rmtree(self.data)
        shutil.rmtree(Path(os.environ["OBJECTS"]) / "backup")


def start_cluster(import_output: str) -> list[Process]:
    """Starts three brokers with the configuration that a dry run has printed. The first has the addresses of the single one."""
    config = WORK / "cluster.toml"
    config.write_text(import_output.partition("# --- ottla.toml for the cluster ---")[2].partition("# --- end of ottla.toml ---")[0])
    command = [os.environ["OTTLA"], "serve", "--config", str(config)]
    commands = [command]
    for node in 1, 2:
        address = free_address()
        commands.append([*command, f"--node-id={node}", f"--listen={address}", f"--advertise={address}", f"--mqtt={free_address()}",
                         "--set=http.listen=off"])
    return [Process(LOGS / f"broker-{node}.log", it, PASSWORD) for node, it in enumerate(commands)]

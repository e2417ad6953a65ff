"""Ottla or Mosquitto with three MQTT listeners on 127.0.0.1: open, with passwords, and with TLS and passwords.

Ottla serves WebSocket on the same ports. Mosquitto needs three more.
"""
import getpass
import os
import socket
import subprocess
import sys
import time
from pathlib import Path
from typing import NamedTuple

USER, PASSWORD = "sensor", "sensor-secret"
LISTED_ORIGIN = "http://listed.test"


def run(*command: str, stdin: str = "") -> str:
    done = subprocess.run(command, input=stdin, text=True, capture_output=True, timeout=30, check=False)
    assert done.returncode == 0, f"{command[0]} ended with code {done.returncode}: {done.stderr}"
    return done.stdout


def free_ports(count: int) -> list[int]:
    return [int(port) for port in run(sys.executable, str(Path(__file__).resolve().parents[2] / "free_ports.py"), str(count)).split()]


def start_listening(command: list[str], log: Path, port: int) -> "subprocess.Popen[bytes]":
    """Starts a broker, and waits until it listens on the port."""
    with log.open("a") as output:
        process = subprocess.Popen(command, stdout=output, stderr=output)
    deadline = time.monotonic() + 30
    while process.poll() is None and time.monotonic() < deadline:
        with socket.socket() as probe:
            if probe.connect_ex(("127.0.0.1", port)) == 0:
                return process
        time.sleep(0.02)
    process.kill()
    process.wait()
    raise AssertionError(f"the broker did not start: {log.read_text()[-300:]}")


class Ports(NamedTuple):
    open: int
    password: int
    tls: int


class Broker:
    def __init__(self, kind: str, directory: Path) -> None:
        kafka_port, *ports = free_ports(7)
        self.ports = Ports(*ports[:3])
        self.websocket_ports = self.ports if kind == "ottla" else Ports(*ports[3:])
        self.kafka = f"127.0.0.1:{kafka_port}"
        self.directory, self.log = directory, directory / "log"
        self.ca, self.certificate, self.key = (str(directory / name) for name in ("ca.crt", "broker.crt", "broker.key"))
        request = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2".split()
        run(*request, "-subj", "/CN=authority", "-keyout", f"{directory}/ca.key", "-out", self.ca)
        run(*request, "-subj", "/CN=broker", "-keyout", self.key, "-out", self.certificate, "-CA", self.ca, "-CAkey", f"{directory}/ca.key",
            "-addext", "basicConstraints=CA:FALSE", "-addext", "subjectAltName=IP:127.0.0.1")
        self.command = self.configure_ottla() if kind == "ottla" else self.configure_mosquitto()

    def configure_ottla(self) -> list[str]:
        ottla, data = os.environ["OTTLA"], f"{self.directory}/data"
        run(ottla, "user", "add", USER, "--data", data, stdin=PASSWORD + "\n")
        return [
            ottla, "serve", "--data", data, "--listen", self.kafka, "--set", "http.listen=off",
            "--mqtt", f"127.0.0.1:{self.ports.open}",
            "--mqtt", f"SASL_PLAINTEXT://127.0.0.1:{self.ports.password}",
            "--mqtt", f"SASL_SSL://127.0.0.1:{self.ports.tls}",
            "--set", f"ssl.keystore.location={self.certificate}", "--set", f"ssl.key.location={self.key}",
            "--set", f"super.users=User:ANONYMOUS;User:{USER}", "--set", f"mqtt.websocket.origins={LISTED_ORIGIN}",
        ]

    def configure_mosquitto(self) -> list[str]:
        passwords, settings = self.directory / "passwords", self.directory / "mosquitto.conf"
        run("mosquitto_passwd", "-b", "-c", str(passwords), USER, PASSWORD)
        lines = [
            "per_listener_settings true", f"user {getpass.getuser()}",
            "max_inflight_messages 1000",  # By default it refuses the 21st open message of QoS 2, and some clients send more.
        ]
        for ports, protocol in ((self.ports, "mqtt"), (self.websocket_ports, "websockets")):
            open_listener, password_listener, tls_listener = (
                f"listener {port} 127.0.0.1\nprotocol {protocol}\nsocket_domain ipv4" for port in ports)
            lines += [
                open_listener, "allow_anonymous true",
                password_listener, f"password_file {passwords}",
                tls_listener, f"password_file {passwords}", f"certfile {self.certificate}", f"keyfile {self.key}",
            ]
        settings.write_text("\n".join(lines) + "\n")
        return ["mosquitto", "-c", str(settings)]

    def start(self) -> None:
        self.process = start_listening(self.command, self.log, self.websocket_ports.tls)

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()

    def stop(self) -> None:
        self.process.terminate()
        code, log = self.process.wait(30), self.log.read_text()
        assert code == 0 and "panicked at" not in log, f"code {code}: {log[-300:]}"

    def records(self, key: str, form: str) -> list[str]:
        """The records of an MQTT topic, as kcat prints them."""
        lines = run("kcat", "-b", self.kafka, "-C", "-t", "mqtt", "-e", "-q", "-X", "fetch.wait.max.ms=10", "-f", f"%k {form}\n").splitlines()
        return [line.removeprefix(key + " ") for line in lines if line.startswith(key + " ")]

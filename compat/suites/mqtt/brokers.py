"""Ottla or Mosquitto with three MQTT listeners on 127.0.0.1: open, with passwords, and with TLS and passwords.

Ottla serves WebSocket on the same ports. Mosquitto needs three more.
"""
import getpass
import os
import subprocess
from pathlib import Path
from typing import NamedTuple

from launcher import Process, free_port, ottla_command

USER, PASSWORD = "sensor", "sensor-secret"
LISTED_ORIGIN = "http://listed.test"


def run(*command: str, stdin: str = "") -> str:
    done = subprocess.run(command, input=stdin, text=True, capture_output=True, timeout=30, check=False)
    assert done.returncode == 0, f"{command[0]} ended with code {done.returncode}: {done.stderr}"
    return done.stdout


class Ports(NamedTuple):
    open: int
    password: int
    tls: int


class Broker:
    def __init__(self, kind: str, directory: Path) -> None:
        kafka_port, *ports = (free_port() for _ in range(7))
        self.ports = Ports(*ports[:3])
        self.websocket_ports = self.ports if kind == "ottla" else Ports(*ports[3:])
        self.kafka = f"127.0.0.1:{kafka_port}"
        self.directory = directory
        self.ca, self.certificate, self.key = (str(directory / name) for name in ("ca.crt", "broker.crt", "broker.key"))
        request = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2".split()
        run(*request, "-subj", "/CN=authority", "-keyout", f"{directory}/ca.key", "-out", self.ca, "-addext", "keyUsage=keyCertSign")
        run(*request, "-subj", "/CN=broker", "-keyout", self.key, "-out", self.certificate, "-CA", self.ca, "-CAkey", f"{directory}/ca.key",
            "-addext", "basicConstraints=CA:FALSE", "-addext", "subjectAltName=IP:127.0.0.1")
        self.command = self.configure_ottla() if kind == "ottla" else self.configure_mosquitto()

    def configure_ottla(self) -> list[str]:
        ottla, data = os.environ["OTTLA"], f"{self.directory}/data"
        run(ottla, "user", "add", USER, "--data", data, stdin=PASSWORD + "\n")
        return ottla_command(
            "--data", data, "--listen", self.kafka,
            "--mqtt", f"127.0.0.1:{self.ports.open}",
            "--mqtt", f"SASL_PLAINTEXT://127.0.0.1:{self.ports.password}",
            "--mqtt", f"SASL_SSL://127.0.0.1:{self.ports.tls}",
            settings=[f"ssl.keystore.location={self.certificate}", f"ssl.key.location={self.key}",
                      f"super.users=User:ANONYMOUS;User:{USER}", f"mqtt.websocket.origins={LISTED_ORIGIN}"])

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
        self.process = Process(self.directory / "broker", self.command)
        self.process.wait_for_listener(f"127.0.0.1:{self.websocket_ports.tls}")

    def kill(self) -> None:
        self.process.kill()

    def stop(self) -> None:
        self.process.stop_in_order()

    def records(self, key: str, form: str) -> list[str]:
        """The records of an MQTT topic, as kcat prints them."""
        lines = run("kcat", "-b", self.kafka, "-C", "-t", "mqtt", "-e", "-q", "-X", "fetch.wait.max.ms=10", "-f", f"%k {form}\n").splitlines()
        return [line.removeprefix(key + " ") for line in lines if line.startswith(key + " ")]

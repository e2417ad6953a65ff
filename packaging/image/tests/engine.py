"""Runs the Dockerfile's images with chroot and namespaces.

This process plays the host, in a network namespace that `check` made. Containers are on a bridge, and a proxy
publishes their ports, as in Docker.
"""

import json
import os
import re
import shutil
import signal
import subprocess
import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack, suppress
from pathlib import Path

RECIPE = Path(__file__).resolve().parent.parent
GATEWAY = "172.30.0.1"
DOCKER_DESKTOP = "192.168.65.1"
PATIENCE_SECONDS = 20


def run(*command: str | Path, text: str = "", code: int = 0) -> str:
    """Checks a command's exit code. Returns its output, or its errors if it is meant to fail."""
    done = subprocess.run(command, input=text, capture_output=True, text=True, timeout=PATIENCE_SECONDS)
    assert done.returncode == code, f"{command[-3:]} exited with {done.returncode}: {done.stdout}{done.stderr}"
    return done.stderr if code else done.stdout


def wait(condition: Callable[[], object], what: str) -> None:
    deadline = time.monotonic() + PATIENCE_SECONDS
    while not condition():
        assert time.monotonic() < deadline, f"timed out waiting for {what}"
        time.sleep(0.02)


def equal(actual: object, expected: object) -> None:
    assert actual == expected, f"{actual!r} is not {expected!r}"


def round_trip(bootstrap: str, advertised: str, client: "Container | None" = None) -> None:
    """Checks the advertised address, produces and consumes: with kcat on the host, or with ottla in a container."""
    if client:
        topic = f"from-{client.name}"
        described = client.exec("ottla", "cluster", "describe", "-b", bootstrap)
        assert re.search(advertised.replace(":", r"[:\s]+"), described), described
        client.exec("ottla", "topic", "create", topic, "-b", bootstrap)
        client.exec("ottla", "produce", topic, "-b", bootstrap, text="one\ntwo\n")
        equal(client.exec("ottla", "consume", topic, "-n", "2", "-b", bootstrap), "one\ntwo\n")
    else:
        kcat = ["kcat", "-b", bootstrap, "-X", "broker.address.family=v4", "-t", "from-host"]
        equal(json.loads(run(*kcat, "-LJ"))["brokers"][0]["name"], advertised)
        run(*kcat, "-P", "-p0", text="one\ntwo\n")
        equal(run(*kcat, "-C", "-p0", "-o0", "-c2", "-X", "fetch.wait.max.ms=10"), "one\ntwo\n")


class Image:
    """A final stage of the Dockerfile, unpacked."""

    def __init__(self, stage: str, work: Path, binary: Path) -> None:
        text = (RECIPE / "Dockerfile").read_text().split(f"FROM scratch AS {stage}\n")[1].split("\nFROM ")[0]
        given = dict(line.split(" ", 1) for line in text.splitlines() if line)
        self.env = dict(pair.split("=", 1) for pair in given["ENV"].split())
        self.user = given["USER"]
        self.entrypoint: list[str] = json.loads(given.get("ENTRYPOINT", "[]"))
        self.command: list[str] = json.loads(given["CMD"])
        self.health: list[str] = json.loads(given.get("HEALTHCHECK", "CMD []").split("CMD ")[1])
        self.root = work / stage
        run(RECIPE / "make-root", stage, self.root)
        libraries = subprocess.run(["ldd", binary], capture_output=True, text=True).stdout
        self.libraries: list[str] = re.findall(r"(/\S+) \(", libraries)
        for library in self.libraries:
            run("install", "-D", library, f"{self.root}{library}")


class Host:
    """The images, the network, and the containers of the current test."""

    def __init__(self, work: Path, binary: Path) -> None:
        assert os.getpid() == 1, "run packaging/image/check, which makes the namespaces"
        self.work = work
        self.binary = work / "binary"
        run("install", binary, self.binary)
        self.images = {"ottla": Image("ottla", work, binary), "ottla-kafka": Image("kafka", work, binary)}
        self.containers: list[Container] = []
        self.cleanup = ExitStack()
        self.started = 0
        run("ip", "-batch", "-", text=f"""link set lo up
            link add name br0 address 02:00:00:00:00:01 type bridge
            address add {GATEWAY}/24 dev br0
            address add {DOCKER_DESKTOP}/32 dev br0
            link set br0 up\n""")

    def spawn(self, command: Sequence[str], log: Path) -> subprocess.Popen[bytes]:
        """Starts a process that ends with the test."""
        with log.open("w") as out:
            process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=out, stderr=out, start_new_session=True)

        @self.cleanup.callback
        def end() -> None:
            if process.poll() is None:
                os.killpg(process.pid, signal.SIGKILL)
                process.wait()

        return process


class Container:
    """A root and a network namespace. It resolves its own name and those of earlier containers."""

    def __init__(self, host: Host, image: str, env: dict[str, str] | None = None, name: str = "broker") -> None:
        host.started += 1
        host.containers.append(self)
        self.host, self.name, self.image = host, name, host.images[image]
        self.env = {**self.image.env, "HOSTNAME": name, **(env or {})}
        self.address = f"172.30.0.{host.started + 1}"
        self.root = host.work / f"c{host.started}"
        self.log, self.network = self.root.with_suffix(".log"), self.root.with_suffix(".net")
        self.log.touch()
        self.network.touch()
        run("cp", "-a", self.image.root, self.root)
        host.cleanup.callback(shutil.rmtree, self.root, ignore_errors=True)
        os.link(host.binary, self.root / "usr/bin/ottla")
        (self.root / "proc").mkdir()
        self.write("/dev/null", "")
        self.write("/dev/urandom", "")
        (self.root / "dev/fd").symlink_to("/proc/self/fd")
        self.write("/etc/hosts", "127.0.0.1 localhost\n" + "".join(f"{it.address} {it.name}\n" for it in host.containers))
        run("unshare", f"--net={self.network}", "ip", "-batch", "-", text=f"""link set lo up
            link add name eth0 type veth peer name {self.root.name} netns 1
            address add {self.address}/24 dev eth0
            link set eth0 up
            route add default via {GATEWAY}\n""")
        host.cleanup.callback(run, "umount", "--lazy", self.network)
        run("ip", "link", "set", self.root.name, "master", "br0", "up")

    def write(self, path: str, text: str, mode: int = 0o644) -> None:
        """Copies a file into the container, as root."""
        new = self.root / "new"
        new.write_text(text)
        new.chmod(mode)
        os.renames(new, f"{self.root}{path}")

    def start(self, command: Sequence[str] = ()) -> None:
        self.process = self.host.spawn(self._inside([*self.image.entrypoint, *(command or self.image.command)]), self.log)

    def stop(self) -> None:
        """Sends SIGTERM to the container's first process, which must end cleanly."""
        child = re.compile(rf"^PPid:\t{self.process.pid}$", re.M)
        for status in Path("/proc").glob("[0-9]*/status"):
            with suppress(OSError):
                if child.search(status.read_text()):
                    os.kill(int(status.parent.name), signal.SIGTERM)
        assert self.process.wait(PATIENCE_SECONDS) == 0

    def exec(self, *command: str, text: str = "", code: int = 0) -> str:
        return run(*self._inside(command), text=text, code=code)

    def shell(self, script: str, code: int = 0) -> str:
        return self.exec("/bin/sh", "-ec", script, code=code)

    def wait_for_log(self, pattern: str) -> None:
        wait(lambda: re.search(pattern, self.log.read_text()) or self.process.poll() is not None, pattern)
        assert self.process.poll() is None, "the container ended"

    def publish(self, outer: int, inner: int, source: str = GATEWAY) -> None:
        log = self.root.with_suffix(f".{outer}")
        listen = f"TCP4-LISTEN:{outer},bind=127.0.0.1,fork,reuseaddr,nodelay"
        self.host.spawn(["socat", "-d", "-d", listen, f"TCP4:{self.address}:{inner},bind={source},nodelay"], log)
        wait(lambda: "listening on" in log.read_text(), "the proxy")

    def _inside(self, command: Sequence[str]) -> list[str]:
        prepare = 'hostname "$0"; for it in null urandom; do mount --bind /dev/$it "$1/dev/$it"; done; shift; exec "$@"'
        return [
            "nsenter", f"--net={self.network}",
            "unshare", "--uts", "--pid", "--fork", f"--mount-proc={self.root}/proc",
            "sh", "-ec", prepare, self.name, str(self.root),
            "env", "-i", *(f"{name}={value}" for name, value in self.env.items()),
            "/usr/sbin/chroot", f"--userspec={self.image.user}", "--groups=", str(self.root), *command,
        ]

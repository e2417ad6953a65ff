"""Containers and Compose projects for the tests, on the private Docker engine of `packaging/engines/with-docker`.

This process is the engine's host. Tests run one after another, so they may use fixed names and ports.
"""

import io
import json
import os
import re
import subprocess
import tarfile
import tempfile
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import Any

RECIPE = Path(__file__).resolve().parent.parent
IMAGES = {"ottla": "ottla", "ottla-kafka": "localhost/ottla-kafka"}
# The name of the default network of a `Container`, and of its bridge.
NETWORK = "tests"
PATIENCE_SECONDS = 120


def run(*command: str | Path, text: str = "", code: int = 0) -> str:
    """Checks a command's exit code. Returns its output, or its errors if it is meant to fail."""
    done = subprocess.run(command, input=text, capture_output=True, text=True, timeout=PATIENCE_SECONDS)
    assert done.returncode == code, f"{command[-3:]} exited with {done.returncode}: {done.stdout}{done.stderr}"
    return done.stderr if code else done.stdout


def wait(condition: Callable[[], object], what: str) -> None:
    deadline = time.monotonic() + PATIENCE_SECONDS
    while not condition():
        assert time.monotonic() < deadline, f"timed out waiting for {what}"
        time.sleep(0.2)


def equal(actual: object, expected: object) -> None:
    assert actual == expected, f"{actual!r} is not {expected!r}"


def contains(text: str, pattern: str) -> None:
    assert re.search(pattern, text, re.MULTILINE), f"{text!r} lacks {pattern}"


def certificate(name: str) -> str:
    """A private key and its self-signed certificate, for a name such as `DNS:broker`."""
    request = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=test -keyout -"
    return run(*request.split(), "-addext", f"subjectAltName={name}")


def advertised_to(*kcat: str) -> str:
    """The first broker's address, as this call of kcat sees it."""
    return json.loads(run(*kcat, "-m", "60", "-LJ"))["brokers"][0]["name"]


def neighbour(host: "Host", network: str = NETWORK, name: str = "app", **env: str) -> "Container":
    """Starts an idle container that has a shell and the tools."""
    container = Container(host, "ottla-kafka", env, name, network=network, command=["sleep", "1d"])
    container.start()
    return container


def round_trip(bootstrap: str, advertised: str, client: "Handle | None" = None) -> None:
    """Checks the advertised address, produces and consumes: with kcat on the host, or with ottla in a container."""
    if client:
        topic = f"from-{client.name}"
        described = client.exec("ottla", "cluster", "describe", "-b", bootstrap)
        contains(described, advertised.replace(":", r"[:\s]+"))
        client.exec("ottla", "topic", "create", topic, "-b", bootstrap)
        client.exec("ottla", "produce", topic, "-b", bootstrap, text="one\ntwo\n")
        equal(client.exec("ottla", "consume", topic, "-n", "2", "-b", bootstrap), "one\ntwo\n")
    else:
        kcat = ["kcat", "-b", bootstrap, "-m", "60", "-X", "broker.address.family=v4", "-t", "from-host"]
        equal(advertised_to(*kcat), advertised)
        run(*kcat, "-P", "-p0", text="one\ntwo\n")
        equal(run(*kcat, "-C", "-p0", "-o0", "-c2", "-X", "fetch.wait.max.ms=10"), "one\ntwo\n")


class Host:
    """The engine. `reset` removes what a test has left."""

    def __init__(self) -> None:
        # `reset` would empty any other engine too.
        private = os.environ.get("ENGINE_DIR")
        if not private or os.environ.get("DOCKER_HOST") != f"unix://{private}/docker.sock":
            raise SystemExit("run this under packaging/engines/with-docker")
        self.work = Path(private)
        self.cleanup = ExitStack()
        run("docker", "network", "create", "--subnet=172.30.0.0/24", f"--opt=com.docker.network.bridge.name={NETWORK}", NETWORK)

    def directory(self, files: Mapping[str, str] = {}, owner: int = 0) -> Path:
        """Creates a directory with these files, for use as a volume."""
        directory = Path(self.cleanup.enter_context(tempfile.TemporaryDirectory(dir=self.work)))
        directory.chmod(0o755)
        for name, text in files.items():
            (directory / name).parent.mkdir(parents=True, exist_ok=True)
            (directory / name).write_text(text)
        for path in directory, *directory.rglob("*"):
            os.chown(path, owner, owner)
        return directory

    def containers(self) -> list["Handle"]:
        return [Handle(name) for name in run("docker", "ps", "--all", "--format={{.Names}}").split()]

    def reset(self) -> None:
        if containers := self.containers():
            run("docker", "rm", "--force", "--volumes", *(it.name for it in containers))
        self.cleanup.close()
        if volumes := run("docker", "volume", "ls", "--quiet").split():
            run("docker", "volume", "rm", *volumes)


class Handle:
    """An existing container."""

    def __init__(self, name: str) -> None:
        self.name = name
        self._log_since = 0.0

    def inspect(self) -> Any:
        return json.loads(run("docker", "container", "inspect", self.name))[0]

    @property
    def address(self) -> str:
        (network,) = self.inspect()["NetworkSettings"]["Networks"].values()
        return network["IPAddress"]

    @property
    def root(self) -> Path:
        """The files and volumes of the running container. Absolute symbolic links in there lead to the host's files."""
        return Path(f"/proc/{self.inspect()['State']['Pid']}/root")

    def exec(self, *command: str, text: str = "", code: int = 0) -> str:
        return run("docker", "exec", "--interactive", self.name, *command, text=text, code=code)

    def shell(self, script: str, code: int = 0) -> str:
        return self.exec("/bin/sh", "-ec", script, code=code)

    def write(self, path: str, text: str, mode: int = 0o644) -> None:
        """Copies a file into the container, as root."""
        archive, entry = io.BytesIO(), tarfile.TarInfo(path.lstrip("/"))
        entry.size, entry.mode = len(text.encode()), mode
        with tarfile.open(fileobj=archive, mode="w") as tar:
            tar.addfile(entry, io.BytesIO(text.encode()))
        run("docker", "cp", "-", f"{self.name}:/", text=archive.getvalue().decode())

    def log(self) -> str:
        """The output and the errors, since the last `Container.start`."""
        command = ["docker", "logs", f"--since={self._log_since:.9f}", self.name]
        return subprocess.check_output(command, stderr=subprocess.STDOUT, text=True, timeout=PATIENCE_SECONDS)

    def wait_for_log(self, pattern: str) -> None:
        wait(lambda: re.search(pattern, self.log()) or not self.inspect()["State"]["Running"], pattern)
        assert self.inspect()["State"]["Running"], "the container ended"

    def wait_for_exit(self) -> int:
        return int(run("docker", "wait", self.name))

    def stop(self) -> None:
        """Sends SIGTERM to the container's first process, which must end cleanly."""
        run("docker", "stop", "-t", str(PATIENCE_SECONDS // 2), self.name)
        equal(self.wait_for_exit(), 0)


class Container(Handle):
    """A container that exists from its first `start`. It then replaces any container with the same name.

    `volumes` maps paths in the container to names of volumes or to directories of the host. `files` maps paths to texts, which are
    mounted read-only. `ports` maps ports of the host to those of the container. `options` are further flags of `docker create`:
    with `--hostname=`, Docker chooses the host name.
    """

    def __init__(
        self, host: Host, image: str, env: Mapping[str, str] = {}, name: str = "broker", *,
        command: Sequence[str] = (), user: str = "", volumes: Mapping[str, str | Path] = {}, files: Mapping[str, str] = {},
        ports: Mapping[int, int] = {}, read_only: bool = False, network: str = NETWORK, options: Sequence[str] = (),
    ) -> None:
        super().__init__(name)
        self.env, self.command = dict(env), command
        self._image, self._ports, self._exists = IMAGES[image], ports, False
        self._flags = [
            "--pull=never", f"--hostname={name}", f"--network={network}", f"--user={user}", f"--read-only={read_only}",
            *(f"--volume={source}:{path}" for path, source in volumes.items()),
            *(f"--volume={host.directory({'file': text})}/file:{path}:ro" for path, text in files.items()),
            *options,
        ]

    def start(self) -> None:
        """Starts the container, or starts it again after `stop`."""
        if not self._exists:
            self.remove()
            ports = (f"--publish=127.0.0.1:{outer}:{inner}" for outer, inner in self._ports.items())
            run("docker", "create", f"--name={self.name}", *self._flags_and_image(*ports), *self.command)
            self._exists = True
        self._log_since = time.time()
        run("docker", "start", self.name)

    def remove(self) -> None:
        """Kills and removes the container with its anonymous volumes. The next `start` creates it again."""
        run("docker", "rm", "--force", "--volumes", self.name)
        self._exists = False

    def refusal(self, code: int = 2) -> str:
        """Starts the container, expects it to exit with this code, and removes it. Returns its log."""
        self.start()
        equal(self.wait_for_exit(), code)
        log = self.log()
        self.remove()
        return log

    def exec(self, *command: str, text: str = "", code: int = 0) -> str:
        """Before `start`, each command gets a temporary container of its own."""
        if self._exists:
            return super().exec(*command, text=text, code=code)
        flags = self._flags_and_image("--rm", "--interactive", "--no-healthcheck", "--entrypoint=")
        return run("docker", "run", *flags, *command, text=text, code=code)

    def _flags_and_image(self, *more: str) -> list[str]:
        return [*self._flags, *(f"--env={name}={value}" for name, value in self.env.items()), *more, self._image]


class Compose:
    """A Compose project. Each file is a path or a text, and overrides the earlier ones."""

    network = "project_default"

    def __init__(self, host: Host, *files: Path | str) -> None:
        paths = (it if isinstance(it, Path) else host.directory({"compose.yaml": it}) / "compose.yaml" for it in files)
        self.command = ["docker", "compose", "--project-name=project", *(f"--file={it}" for it in paths)]
        host.cleanup.callback(run, "docker", "network", "prune", "--force", "--filter=label=com.docker.compose.project")

    def run(self, *arguments: str) -> str:
        return run(*self.command, *arguments)

    def up(self, *arguments: str) -> None:
        """Starts the services, and waits until they are healthy."""
        self.run("up", "--wait", *arguments)

    def __getitem__(self, service: str) -> Handle:
        (name,) = self.run("ps", "--all", "--format={{.Name}}", service).split()
        return Handle(name)

"""Builds and runs the programs of this suite, and those that it borrows from others."""
import subprocess
from functools import cache
from pathlib import Path
from typing import Optional

from clients import Unavailable

HERE = Path(__file__).parent
JAVA = "4.3.1"


@cache
def build(*arguments: str) -> list[str]:
    """The command of a program. The arguments are those of drivers.sh."""
    printed = succeed(["bash", str(HERE / "drivers.sh"), *arguments], seconds=900)
    if printed.startswith("MISS"):
        raise Unavailable(printed.split(maxsplit=2)[2])
    return printed.splitlines()


def own_go(package: str) -> list[str]:
    return build("go_program", "ordered/go", f"./{package}")


def own_java() -> list[str]:
    return build("java_program", JAVA, "ordered/Ordered.java")


def run(command: list[str], stdin: str = "", seconds: float = 60) -> subprocess.CompletedProcess[str]:
    return subprocess.run(command, input=stdin, capture_output=True, text=True, errors="replace", timeout=seconds)


def succeed(command: list[str], stdin: str = "", seconds: float = 60) -> str:
    done = run(command, stdin, seconds)
    assert done.returncode == 0, f"code {done.returncode}: {done.stdout}{done.stderr}"
    return done.stdout


def failure(command: list[str], stdin: str = "") -> Optional[str]:
    """All that the command has printed, or None if it succeeded."""
    done = run(command, stdin)
    return done.stdout + done.stderr if done.returncode else None


def task(action: str, address: str, topic: str, count: int, group: str = "") -> list[str]:
    """The command prefix that gives a driver of the suite security a task without TLS and SASL."""
    return ["env", f"ACTION={action}", f"ADDRESS={address}", f"TOPIC={topic}", f"COUNT={count}", f"GROUP={group}",
            "CA=", "MECHANISM=", "HANDSHAKE=1", "PAUSE_MS=0"]

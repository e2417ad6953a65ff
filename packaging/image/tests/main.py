"""Runs the functions in this directory whose names start with `test_`. `check` starts this file."""

import importlib
import os
import sys
import time
import traceback
from collections.abc import Callable, Iterator
from pathlib import Path

from engine import Host


def all_tests() -> Iterator[tuple[str, Callable[[Host], None]]]:
    for file in sorted(Path(__file__).parent.glob("*.py")):
        for name, test in vars(importlib.import_module(file.stem)).items():
            if name.startswith("test_"):
                yield f"{file.stem}.{name}", test


def main(word: str) -> int:
    os.umask(0o022)
    passed = failed = 0
    host = Host()
    for name, test in all_tests():
        if word not in name:
            continue
        start = time.monotonic()
        try:
            test(host)
            passed += 1
            print(f"ok      {name} ({time.monotonic() - start:.0f} s)", flush=True)
        except Exception:
            failed += 1
            logs = (f"--- log of {it.name}\n{it.log()}" for it in host.containers())
            print(f"FAILED  {name}", traceback.format_exc(), *logs, sep="\n", flush=True)
        host.reset()
    print(f"{passed} passed, {failed} failed")
    return int(failed > 0 or passed == 0)


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))

"""Runs every function whose name starts with `test_`. `check` starts this file."""

import os
import sys
import tempfile
import traceback
from pathlib import Path

import kafka_image
import ottla_image
import start_sequences
from engine import Host


def main(binary: str, word: str) -> int:
    os.umask(0o022)
    passed = failed = 0
    with tempfile.TemporaryDirectory() as work:
        host = Host(Path(work), Path(binary))
        for name, test in (vars(ottla_image) | vars(kafka_image) | vars(start_sequences)).items():
            if not name.startswith("test_") or word not in name:
                continue
            try:
                with host.cleanup:
                    test(host)
                passed += 1
                print(f"ok      {name}", flush=True)
            except Exception:
                failed += 1
                logs = (it.log.read_text() for it in host.containers)
                print(f"FAILED  {name}", traceback.format_exc(), *logs, sep="\n", flush=True)
            host.containers.clear()
    print(f"{passed} passed, {failed} failed")
    return int(failed > 0 or passed == 0)


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))

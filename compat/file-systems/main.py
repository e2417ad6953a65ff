"""Runs a broker on real file systems, cuts their power and fills them. See README.md."""
from __future__ import annotations

import argparse
import os
import re
import shutil
import signal
import sys
import tempfile
import time
from collections import Counter
from pathlib import Path

FILE_SYSTEMS = ["ext4", "xfs", "btrfs", "overlayfs", "fuse"]
CASES = [*(f"{trial} {it}" for trial in ("power-cut", "full-disk") for it in FILE_SYSTEMS), "disk-limit outer-full", "disk-limit logs-full"]
WARNINGS_MAX = 10


def main() -> int:
    parser = argparse.ArgumentParser(prog="compat/file-systems/run", description=__doc__, allow_abbrev=False)
    parser.add_argument("--only", action="append", default=[], metavar="REGEX", help="the cases whose names match; may be repeated")
    parser.add_argument("--list", action="store_true", help="print the cases, and run nothing")
    parser.add_argument("--ports", type=port_range, default="10000-19999", metavar="FIRST-LAST",
                        help="the ports of 127.0.0.1 that brokers may take (default: %(default)s)")
    options = parser.parse_args()
    cases = [it for it in CASES if re.search("|".join(options.only), it)]
    if not cases:
        parser.error("no case matches")
    if options.list:
        print(*cases, sep="\n")
        return 0
    signal.signal(signal.SIGTERM, terminate)
    start = time.monotonic()
    results = Counter(run_and_print(it, options.ports) for it in cases)
    print(f"{results['PASS']} passed, {results['FAIL']} failed, {results['MISS']} could not run, in {time.monotonic() - start:.0f} s")
    return 1 if results["FAIL"] else 77 if results["MISS"] else 0


def terminate(*_: object) -> None:
    # confluent-kafka turns `sys.exit` within a callback into a SystemError.
    raise SystemExit(130)


def port_range(text: str) -> range:
    first, last = map(int, text.split("-"))
    if not 0 < first <= last < 65536:
        raise ValueError(text)
    return range(first, last + 1)


def run_and_print(case: str, ports: range) -> str:
    # These modules need the packages that `run` installs after it has listed the cases.
    import trials
    from broker import Launcher
    from confluent_kafka import KafkaException
    from mounts import Unavailable
    from processes import Failure

    logs = Path(os.environ["CACHE"], "logs", "file-systems", case.replace(" ", "-"))
    shutil.rmtree(logs, ignore_errors=True)
    logs.mkdir(parents=True)
    trial, variant = case.split()
    launcher, start = Launcher(logs, ports), time.monotonic()
    try:
        with tempfile.TemporaryDirectory(dir=os.environ["WORK"]) as directory:
            result, text = "PASS", trials.BY_NAME[trial](variant, Path(directory), launcher)
    except Unavailable as reason:
        result, text = "MISS", str(reason)
    except (Failure, KafkaException, OSError) as failure:
        result, text = "FAIL", f"{launcher.step}: {failure}"
    print(f"{result} {time.monotonic() - start:.1f} {case}: {' '.join(text.split())}")
    if result == "FAIL":
        warnings = launcher.warnings()
        for line in warnings[-WARNINGS_MAX:]:
            print(f"    {line}")
        print(f"    {len(warnings)} warnings; the logs are in {logs}")
    else:
        shutil.rmtree(logs)
    sys.stdout.flush()
    return result


if __name__ == "__main__":
    sys.exit(main())

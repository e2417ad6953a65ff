"""Runs real clients with their defaults against fresh brokers, and checks records, response times and memory. See README.md."""
from __future__ import annotations

import argparse
import os
import re
import shutil
import signal
import sys
import time
from collections import Counter
from pathlib import Path

import credentials
import load
import trial
from cases import Case, all_cases
from processes import Children
from volume import record_count

WARNINGS_MAX = 10


def main() -> int:
    parser = argparse.ArgumentParser(prog="compat/ordinary-use/run", description=__doc__, allow_abbrev=False)
    parser.add_argument("--only", action="append", default=[], metavar="REGEX", help="the cases whose names match; may be repeated")
    parser.add_argument("--list", action="store_true", help="print the cases and their volumes, and run nothing")
    parser.add_argument("--scale", type=float, default=1, metavar="FACTOR", help="multiplies the number of records")
    parser.add_argument("--limit", type=float, default=120, metavar="SECONDS", help="the time limit of a case (default: 120)")
    options = parser.parse_args()
    cases = [it for it in all_cases() if re.search("|".join(options.only), it.name)]
    if not cases:
        parser.error("no case matches")
    if options.list:
        for case in cases:
            count = record_count(case, options.scale)
            print(f"{case.name}: {count} records, {count * case.size / 1e6:.1f} MB")
        return 0
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(130))
    work = Path(os.environ["WORK"])
    credentials.certificate(work / "ca", "/CN=authority")
    credentials.certificate(work / "broker", "/CN=localhost", work / "ca")
    load.write_pool(work / "pool")
    start = time.monotonic()
    results = Counter(run_and_print(it, record_count(it, options.scale), options.limit, work) for it in cases)
    print(f"{results['PASS']} passed, {results['FAIL']} failed, {results['MISS']} could not run, in {time.monotonic() - start:.0f} s")
    return 1 if results["FAIL"] else 77 if results["MISS"] else 0


def run_and_print(case: Case, count: int, limit_seconds: float, work: Path) -> str:
    for need in [case.client, *(["cluster"] if case.cluster else [])]:
        if (reason := work / f"{need}.missing").exists():
            print(f"MISS 0 {case.name}: {' '.join(reason.read_text().split())}", flush=True)
            return "MISS"
    logs = Path(os.environ["CACHE"], "logs", "ordinary-use", re.sub("[ =]", "-", case.name))
    shutil.rmtree(logs, ignore_errors=True)
    logs.mkdir(parents=True)
    driver = (work / f"{case.client}.command").read_text().splitlines()
    start = time.monotonic()
    outcome = trial.run(case, count, driver, work, Children(logs, limit_seconds))
    result = "FAIL" if outcome.failures else "PASS"
    metadata = "unknown" if outcome.metadata_seconds is None else f"{outcome.metadata_seconds:.2f} s"
    memory = "unknown" if outcome.over_budget_mib is None else f"budget{outcome.over_budget_mib:+.0f} MiB"
    print("; ".join([f"{result} {time.monotonic() - start:.1f} {case.name}: Metadata {metadata}, memory {memory}", *outcome.failures]))
    if outcome.failures:
        for line in outcome.warnings[:WARNINGS_MAX]:
            print(f"    {line}")
        print(f"    {len(outcome.warnings)} warnings; the logs are in {logs}")
    else:
        shutil.rmtree(logs)
    sys.stdout.flush()
    return result


if __name__ == "__main__":
    sys.exit(main())

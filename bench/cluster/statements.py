#!/usr/bin/env python3
"""Measures Postgres's CPU time for the frequent statements of 100 brokers with 100,000 partitions.

Usage: statements.py URL. The URL names an empty database on this machine, which must run Linux.
"""

import re
import subprocess
import sys
from pathlib import Path

SOURCES = Path(__file__).resolve().parents[2] / "internal/storage/cluster/src/postgres"
ROUNDS = 100
ROWS = """
INSERT INTO broker SELECT n, n, 'a', '{PLAINTEXT}', ARRAY['broker-' || n], '{9092}', 0, 'normal'
    FROM generate_series(1, 100) n;
INSERT INTO life SELECT life FROM broker;
INSERT INTO commit_right SELECT life FROM broker;
INSERT INTO commit_count SELECT life FROM broker;
INSERT INTO counter SELECT kind || node, life FROM broker, unnest('{format 2:,format 3:,calls:,lends:,repeats:,stands in:}'::text[]) kind;
INSERT INTO counter VALUES ('plan', 1);
INSERT INTO fact SELECT 'traffic:' || node, repeat('x', 70)::bytea FROM broker;
INSERT INTO fact VALUES ('plan', repeat('x', 12700)::bytea);
UPDATE shard SET owner = id % 100 + 1;
INSERT INTO log (id, topic, partition, state) SELECT n, '', n, repeat('x', 100)::bytea FROM generate_series(1, 100000) n;
VACUUM ANALYZE;
"""
SHARD = "'1" + "0" * 1023 + "'"
OBJECT = f"ARRAY[nextval('log_number')], '{{0}}', '{{1000}}', '{{0}}', ARRAY[{SHARD}::varbit], '{{1}}', '{{x}}'"
# For each statement: its file, the text before it, and its arguments.
STATEMENTS = {
    "heartbeat": ("brokers.rs", "fn heartbeat(", "(1, 'normal')"),
    "roster": ("brokers.rs", "fn roster(", "(1)"),
    "markers": ("transactions.rs", "fn markers(", f"({SHARD})"),
    "commit": ("commits.rs", "const COMMIT:", f"(1, {OBJECT}, ARRAY[repeat('x', 1000)::bytea], 0)"),
    "logs of a shard": ("logs.rs", "fn read(", f"({SHARD}, 0)"),
    "count of partitions": ("balance.rs", "fn count_partitions(", ""),
}


def psql(script: str) -> str:
    command = ["psql", "-XAtq", "-v", "ON_ERROR_STOP=1", sys.argv[1]]
    setup = "SET search_path = measured; SET jit = off; SET ottla.locks = 0;\n"
    return subprocess.check_output(command, input=setup + script, text=True)


def main() -> None:
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    psql("CREATE SCHEMA measured")
    try:
        psql((SOURCES / "schema.sql").read_text() + (SOURCES / "commits.sql").read_text() + ROWS)
        for name, (file, before, arguments) in STATEMENTS.items():
            text = re.sub(r'",\s*durably!\(\),\s*"', "1", (SOURCES / file).read_text()).split(before)[1].split('"')[1]
            run = f"EXECUTE it{arguments} \\g /dev/null\n"
            clock = "\\! cut -d' ' -f1 /proc/$BACKEND/schedstat\n"
            start = f"SELECT pg_backend_pid() \\gset\n\\setenv BACKEND :pg_backend_pid\nPREPARE it AS {text};\n"
            began, ended = map(int, psql(start + run * 10 + clock + run * ROUNDS + clock).split())
            print(f"{name}: {(ended - began) / ROUNDS / 1e6:.2f} ms")
    finally:
        psql("SET client_min_messages = warning; DROP SCHEMA measured CASCADE")


if __name__ == "__main__":
    main()

"""registry.py PYTHON: Karapace is killed, and its topic is cleaned. After a restart, it must have the same schemas and settings."""
import json
import sys
import time
from functools import partial
from pathlib import Path
from typing import Any

from programs import free_port, http, running, until
from topics import ADDRESS, HELD, NAME, clean, create

# Karapace has no setting that stops it from sending metrics to port 8125.
MAIN = "from karapace import karapace_all, statsd; statsd.StatsClient._send = lambda *_: None; karapace_all.main()"
REGISTRY = [sys.argv[1], "-c", MAIN, "settings.json"]
port = free_port()
call = partial(http, port)


def register(subject: str, fields: int) -> int:
    schema = {"type": "record", "name": subject, "fields": [{"name": f"f{n}", "type": "int", "default": 0} for n in range(fields)]}
    return until("a registration", lambda: call("POST", f"/subjects/{subject}/versions", {"schema": json.dumps(schema)}))["id"]


def contents() -> dict[str, Any]:
    found = {}
    for subject in call("GET", "/subjects"):
        path = f"/subjects/{subject}/versions"
        found[subject] = call("GET", f"/config/{subject}"), [call("GET", f"{path}/{version}") for version in call("GET", path)]
    return found


Path("settings.json").write_text(json.dumps({"bootstrap_uri": ADDRESS, "topic_name": NAME, "group_id": NAME, "karapace_registry": True,
                                             "advertised_hostname": "127.0.0.1", "port": port, "log_level": "WARNING"}))
create(NAME, HELD)
with running(REGISTRY):
    for subject in "abcd":
        for fields, level in enumerate(("NONE", "FORWARD", "FULL"), 1):
            last_id = register(subject, fields)
            call("PUT", f"/config/{subject}", {"compatibility": level})
    for path in ("a", "a?permanent=true", "b/versions/1", "c/versions/2", "c/versions/2?permanent=true"):
        call("DELETE", f"/subjects/{path}")
    time.sleep(0.5)  # The next record starts a new segment.
    call("PUT", "/config/d", {"compatibility": "BACKWARD"})
    before = contents()
    assert {subject: len(versions) for subject, (_, versions) in before.items()} == {"b": 2, "c": 2, "d": 3}, before
summary = clean(NAME)
with running(REGISTRY):
    until("the same schemas and settings", lambda: contents() == before)
    assert register("d", 4) == last_id + 1, "a new schema does not get the next id"
print(summary)

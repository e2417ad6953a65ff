"""Sends the same requests to Ottla and to Karapace. Their verdicts must be equal, or differ exactly as differences.txt says."""
import json
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Any

from cases import CHANGES, INVALID, REQUESTS, avro, field
from karapace_server import karapace
from rest import Registry
from steps import brokers, check

Verdicts = Iterator[tuple[str, str]]
COMPARED_FIELDS = "id", "subject", "version", "compatibility", "compatibilityLevel", "mode"


def verdict(registry: Registry, method: str, path: str, body: Any = None) -> str:
    status, answer = registry.answer(method, path, body)
    if status != 200:
        return f"{status}/{answer.get('error_code', '-')}"
    if isinstance(answer, list):
        return json.dumps(sorted(answer, key=str), sort_keys=True)
    if not isinstance(answer, dict):
        return json.dumps(answer)
    if "is_compatible" in answer:
        return "compatible" if answer["is_compatible"] else "incompatible"
    if path.startswith("/schemas/ids"):
        return answer.get("schemaType", "AVRO")
    # Karapace answers a registration with the id alone, and adds a subject's level to its versions.
    fields = COMPARED_FIELDS[:1] if path.endswith("/versions") else COMPARED_FIELDS[:3] if "id" in answer else COMPARED_FIELDS
    return " ".join(f"{it}={answer[it]}" for it in fields if it in answer)


def registration(registry: Registry, subject: str, body: Any) -> str:
    found = verdict(registry, "POST", f"/subjects/{subject}/versions", body)
    return "accepted" if found.startswith("id=") else found


def requests(registry: Registry) -> Verdicts:
    for name, (line, *body) in REQUESTS.items():
        yield name, verdict(registry, *line.split(), *body)


def invalid(registry: Registry) -> Verdicts:
    for number, (name, body) in enumerate(INVALID.items()):
        yield name, registration(registry, f"invalid-{number}", body)


def levels(registry: Registry) -> Verdicts:
    for level in "NONE", "BACKWARD", "BACKWARD_TRANSITIVE", "FORWARD", "FORWARD_TRANSITIVE", "FULL", "FULL_TRANSITIVE":
        for history in "int long float", "float long int", "string int long", "string long int", "int string bytes":
            subject, bodies = f"{level}-{history.replace(' ', '-')}", [avro(field(it)) for it in history.split()]
            registry.register(subject, bodies[0])
            registry.call("PUT", f"/config/{subject}", {"compatibility": "NONE"})
            registry.register(subject, bodies[1])
            registry.call("PUT", f"/config/{subject}", {"compatibility": level})
            yield subject, registration(registry, subject, bodies[2])


def changes(kind: str, registry: Registry) -> Verdicts:
    for number, (name, pair) in enumerate(CHANGES[kind].items()):
        for step, suffix in (1, ""), (-1, ", reversed"):
            subject, (old, new) = f"{kind}-{number}_{step}", pair[::step]
            registry.register(subject, old)
            yield name + suffix, verdict(registry, "POST", f"/compatibility/subjects/{subject}/versions/latest", new)


known = Path(__file__).with_name("differences.txt").read_text().splitlines()
groups: dict[str, Any] = {"requests": requests, "invalid": invalid, "levels": levels, **{it: partial(changes, it) for it in CHANGES}}
with brokers("verdicts") as (side, registries), karapace(side.address) as theirs:
    for group, ask in groups.items():
        with check(group):
            ours, others = dict(ask(registries[0])), dict(ask(theirs))
            found = {f"{group} | {name} | {ours[name]} | {others[name]}" for name in ours if ours[name] != others[name]}
            listed = {it for it in known if it.startswith(f"{group} |")}
            print(f"# {group}: {len(ours) - len(found)} of {len(ours)} verdicts are equal")
            for line in sorted(found ^ listed):
                print("# new:" if line in found else "# gone:", line)
            assert found == listed, "the differences are not those of differences.txt"

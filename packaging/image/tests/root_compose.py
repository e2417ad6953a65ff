"""The compose.yaml in the repository's root, with an image that exists already. `check-from-source` tests its build."""

import json

from engine import RECIPE, Compose, Host, equal, round_trip

ROOT = RECIPE.parent.parent


def test_it_starts_one_broker_and_describes_both_builds(host: Host) -> None:
    compose = Compose(host, ROOT / "compose.yaml")
    services = json.loads(compose.run("--profile=kafka", "config", "--format=json"))["services"]
    for name in "ottla", "kafka":
        build = services[name]["build"]
        equal([build["context"], build["target"], build["args"]], [str(ROOT), name, {"BINARY": "source"}])
    compose.up()
    equal(compose.run("ps", "--all", "--services"), "ottla\n")
    round_trip("localhost:9092", "localhost:9092")

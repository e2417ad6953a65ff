"""The fixture `kafka`. pytest finds this module through the wheel's entry point."""

from collections.abc import Iterator, Sequence
from typing import Any

import pytest

from . import Broker, start


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "ottla(brokers=1, faults=False, settings={}, args=[]): options of the fixture kafka")


@pytest.fixture
def kafka(request: pytest.FixtureRequest) -> Iterator[Broker]:
    """A Kafka broker for this test alone. The marker `ottla` takes the arguments of `ottla.start`."""
    options: dict[str, Any] = {}
    # The marker of a function adds to those of its class and its module, and wins where they differ.
    for marker in reversed(list(request.node.iter_markers("ottla"))):
        if marker.args:
            raise TypeError("the marker ottla takes only keywords, such as brokers=3")
        own = dict(marker.kwargs)
        if own.get("settings") and options.get("settings"):
            own["settings"] = {**options["settings"], **own["settings"]}
        if own.get("args") and options.get("args"):
            own["args"] = _merged_flags(options["args"], own["args"])
        options.update(own)
    with start(**options) as broker:
        yield broker


def _merged_flags(outer: Sequence[object], own: Sequence[object]) -> Sequence[object]:
    """The outer flags that `own` does not give again, with their values, and then `own`."""
    if isinstance(outer, str) or isinstance(own, str):
        return own
    replaced = {str(word).partition("=")[0] for word in own}
    kept, is_kept = [], True
    for word in outer:
        if str(word).startswith("--"):
            is_kept = str(word).partition("=")[0] not in replaced
        if is_kept:
            kept.append(word)
    return [*kept, *own]

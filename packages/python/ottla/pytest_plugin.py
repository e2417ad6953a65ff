"""The fixture `kafka`. pytest finds this module through the wheel's entry point."""

# Versions of pytest before 7 lack the names in the annotations, and load this module for every run.
from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import pytest

from . import Broker, start


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "ottla(brokers=1, faults=False, settings={}, args=[]): options of the fixture kafka")


@pytest.fixture
def kafka(request: pytest.FixtureRequest) -> Iterator[Broker]:
    """A Kafka broker for this test alone. The marker `ottla` takes the arguments of `ottla.start`."""
    options: dict[str, Any] = {}
    # The marker of a function overrides those of its class and its module.
    for marker in reversed(list(request.node.iter_markers("ottla"))):
        if marker.args:
            raise TypeError("the marker ottla takes only keywords, such as brokers=3")
        options.update(marker.kwargs)
    with start(**options) as broker:
        yield broker

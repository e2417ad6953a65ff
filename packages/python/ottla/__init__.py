"""A real Kafka broker for each test. With pytest, take the fixture `kafka`; elsewhere, call `start()`."""

from ._binary import OttlaError, find_binary
from ._broker import Broker, Rule, start

__all__ = ["Broker", "OttlaError", "Rule", "find_binary", "start"]

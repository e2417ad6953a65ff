"""Finds the `ottla` command that the wheel has installed."""

import os
from importlib import metadata
from pathlib import Path


class OttlaError(RuntimeError):
    """A broker does not start, or refuses a fault."""


def find_binary() -> str:
    """The path of the command: the variable OTTLA_BINARY, or else the file that came with this package."""
    if given := os.environ.get("OTTLA_BINARY"):
        return given
    try:
        recorded = [Path(str(file.locate())) for file in metadata.files("ottla") or [] if file.name == "ottla"]
    except metadata.PackageNotFoundError:
        recorded = []
    # `pip install --target` puts the command beside the package, and records another path.
    for path in [Path(__file__).parent.parent / "bin" / "ottla", *recorded]:
        if path.is_file():
            return str(path.resolve())
    raise OttlaError("the command ottla is missing: install the .whl file again, or set OTTLA_BINARY to its path")

"""Compares the Rust API with the listings of all releases. docs/internals/public-api.md explains what to do if it fails."""
import argparse
import gc
import re
import sys
import tomllib
from pathlib import Path

from listing import Line, lines_of, parse, render
from rustdoc import UnknownFormat, Workspace
from surface import Surface

ROOT = Path(__file__).resolve().parents[2]
LISTINGS = ROOT / ".ci/api/listings"


def check(surface: Surface, folder: Path, record: bool = False) -> list[str]:
    """Returns the problems. With `record`, it first writes the additions to their listing."""
    releases = {it.stem: parse(it.read_text()) for it in sorted(folder.glob("*.txt"))}
    unreleased = releases.pop("unreleased", set())
    released = {line for lines in releases.values() for line in lines}
    excepted = exceptions(folder / "exceptions.toml")
    current = lines_of(surface, (released - excepted) | unreleased)
    added = current - released
    if record:
        (folder / "unreleased.txt").write_text(render(added))
        unreleased = added

    problems = {f"Released in {name}, but now missing. Bring it back": it - current - excepted for name, it in releases.items()}
    problems["New. Make it private, or run `.ci/check-api --record`"] = added - unreleased
    problems["In unreleased.txt, but no longer an addition. Run `.ci/check-api --record`"] = unreleased - added
    problems["In exceptions.toml, but not missing from a release. Delete the exception"] = excepted - (released - current)
    return [f"{title}:\n{render(lines)}" for title, lines in problems.items() if lines]


def exceptions(file: Path) -> set[Line]:
    entries = tomllib.loads(file.read_text()).get("exception", []) if file.exists() else []
    if not all(it.get("reason") for it in entries):
        sys.exit(f"each exception in {file} needs a reason")
    return {line for it in entries for line in parse(it["lines"])}


def unlisted_releases(changelog: str, folder: Path) -> list[str]:
    """The first version in the changelog may still be in development."""
    versions = re.findall(r"^## (\d\S*)", changelog, flags=re.M)[1:]
    return [f"Release {it} has no listing. Rename its unreleased.txt to {it}.txt." for it in versions if not (folder / f"{it}.txt").exists()]


def main() -> int:
    parser = argparse.ArgumentParser(prog=".ci/check-api", description=__doc__)
    parser.add_argument("--record", action="store_true", help="write the additions to unreleased.txt")
    record = parser.parse_args().record
    # Rustdoc's JSON has millions of objects, which live until the end.
    gc.disable()
    try:
        surface = Surface(Workspace(ROOT))
    except UnknownFormat as error:
        sys.exit(str(error))
    problems = check(surface, LISTINGS, record) + unlisted_releases((ROOT / "CHANGELOG.md").read_text(), LISTINGS)
    types = sum(not isinstance(it, str) for it in surface.facts)
    print(f"A program can name {len(surface.exports)} types and traits, and reach {types - len(surface.exports)} more.")
    print("\n".join(problems) + "\nSee docs/internals/public-api.md." if problems else "The API matches its listings.")
    return 1 if problems else 0


if __name__ == "__main__":
    sys.exit(main())

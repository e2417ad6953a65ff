"""Runs rustdoc on the libraries of a workspace, and finds items across its JSON files.

Rustdoc runs without cargo, against the libraries of `cargo test --workspace`. So it compiles nothing, and leaves the target
directory as it is. It runs only for the crates that a caller asks about.
"""
from __future__ import annotations

import json
import os
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path
from typing import Any

Json = Any

FORMAT_VERSIONS = {57}
PRIVATE_FEATURES = {"fuzzing"}
UNSTABLE = {"RUSTC_BOOTSTRAP": "1"}


class UnknownFormat(Exception):
    pass


@dataclass(frozen=True)
class Item:
    crate: Crate
    id: int

    @property
    def json(self) -> Json:
        return self.crate.index[str(self.id)]

    @property
    def name(self) -> str:
        return self.json["name"]

    @property
    def kind(self) -> str:
        return tagged(self.json["inner"])[0]

    @property
    def inner(self) -> Json:
        return tagged(self.json["inner"])[1]

    @property
    def is_public(self) -> bool:
        """Variants, their fields and the items of traits have the visibility "default"."""
        return self.json["visibility"] in ("public", "default")

    def children(self, ids: list[int]) -> list[Item]:
        return [Item(self.crate, it) for it in ids]


class Crate:
    def __init__(self, workspace: Workspace, document: Json) -> None:
        if document["format_version"] not in FORMAT_VERSIONS:
            raise UnknownFormat(
                f"rustdoc writes version {document['format_version']} of its JSON format. Use Rust 1.95, "
                "or add the version to FORMAT_VERSIONS in .ci/api/rustdoc.py, and see that the check still passes."
            )
        self.workspace = workspace
        self.index = document["index"]
        self.paths = document["paths"]
        self.root = Item(self, document["root"])
        self.ids = {(it["kind"], *it["path"]): int(id) for id, it in self.paths.items() if it["crate_id"] == 0}
        impls = [Item(self, it["id"]) for it in self.index.values() if "impl" in it["inner"] and it["crate_id"] == 0]
        self.impls = [it for it in impls if not it.inner["blanket_impl"]]

    def path(self, id: int) -> list[str]:
        return self.paths[str(id)]["path"]

    def definition(self, id: int) -> Item | None:
        """The item in the crate that defines it, or None if that crate is not in the workspace."""
        if self.index.get(str(id), {}).get("crate_id") == 0:
            return Item(self, id)
        path = self.path(id)
        if path[0] not in self.workspace.packages:
            return None
        crate = self.workspace.crate(path[0])
        kind = self.paths[str(id)]["kind"]
        if kind in ("proc_derive", "proc_attribute"):
            # Rustdoc files the path of such a macro under an id that has no item.
            return next(it for it in crate.root.children(crate.root.inner["items"]) if (it.kind, it.name) == ("proc_macro", path[-1]))
        return Item(crate, crate.ids[(kind, *path)])


class Workspace:
    def __init__(self, root: Path) -> None:
        self.root = root
        metadata = json.loads(self.output(["cargo", "metadata", "--quiet", "--all-features", "--format-version=1"]))
        members = [it for it in metadata["packages"] if it["id"] in metadata["workspace_members"]]
        self.packages = {target["name"]: it for it in members for target in it["targets"] if is_library(target)}
        self.dependencies = {it["id"]: it["deps"] for it in metadata["resolve"]["nodes"]}
        self.crates: dict[str, Crate] = {}
        build = ["cargo", "test", "--quiet", "--workspace", "--no-run", "--message-format=json-render-diagnostics"]
        self.build_messages = [json.loads(it) for it in self.output(build).splitlines()]

    def public_crates(self) -> list[str]:
        folder = self.root / "crates"
        return sorted(name for name, it in self.packages.items() if folder in Path(it["manifest_path"]).parents)

    def features(self, name: str) -> list[str]:
        return sorted(self.packages[name]["features"].keys() - PRIVATE_FEATURES)

    def crate(self, name: str) -> Crate:
        if name not in self.crates:
            self.crates[name] = Crate(self, json.loads(self.document(name)))
        return self.crates[name]

    def document(self, name: str) -> str:
        package = self.packages[name]
        target = next(filter(is_library, package["targets"]))
        command = ["rustdoc", target["src_path"], f"--crate-name={name}", f"--crate-type={target['kind'][0]}"]
        command += [f"--edition={target['edition']}", "--cap-lints=allow", "--extern=proc_macro"]
        command += ["-Zunstable-options", "--output-format=json", "--out-dir=-", "--document-hidden-items"]
        # Otherwise rustdoc leaves out the methods of a public type in a private module.
        command += ["--document-private-items"]
        command += [f'--cfg=feature="{it}"' for it in self.features(name)]
        variables = {"CARGO_PKG_NAME": package["name"], "CARGO_PKG_VERSION": package["version"]}
        variables["CARGO_MANIFEST_DIR"] = str(Path(package["manifest_path"]).parent)
        for message in self.messages("build-script-executed", package["id"]):
            variables.update(message["env"], OUT_DIR=message["out_dir"])
        return self.output(command + self.dependency_flags(package["id"]), **variables, **UNSTABLE)

    def dependency_flags(self, package_id: str) -> list[str]:
        library = self.libraries(package_id)[0]
        # A dependency that a macro also uses is built twice. The library's metadata names the right build.
        linked = self.output(["rustc", "-Zls=root", str(library)], **UNSTABLE).split()
        flags = [f"-Ldependency={library.parent}"]
        for dependency in self.dependencies[package_id]:
            builds = self.libraries(dependency["pkg"])
            if builds and any(it["kind"] is None for it in dependency["dep_kinds"]):
                build = next((it for it in builds if it.stem.removeprefix("lib") in linked), builds[0])
                flags.append(f"--extern={dependency['name']}={build}")
        return flags

    def libraries(self, package_id: str) -> list[Path]:
        built = self.messages("compiler-artifact", package_id)
        return [Path(it["filenames"][-1]) for it in built if is_library(it["target"]) and not it["profile"]["test"]]

    def messages(self, reason: str, package_id: str) -> list[Json]:
        return [it for it in self.build_messages if it["reason"] == reason and it["package_id"] == package_id]

    def output(self, command: list[str], **variables: str) -> str:
        result = subprocess.run(command, cwd=self.root, env=os.environ | variables, text=True, stdout=subprocess.PIPE)
        if result.returncode != 0:
            sys.exit(f"`{' '.join(command[:2])}` ended with code {result.returncode}")
        return result.stdout


def is_library(target: Json) -> bool:
    return not {"lib", "rlib", "proc-macro"}.isdisjoint(target["kind"])


def tagged(value: Json) -> tuple[str, Json]:
    """The variant and the content of an enum in the JSON."""
    return (value, None) if isinstance(value, str) else next(iter(value.items()))

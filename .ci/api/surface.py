"""Finds all that a program can reach with only the public crates as dependencies, and states it as facts.

A compatible change only adds facts. For example, an exhaustive enum has a fact with its number of variants, which a new variant removes.

A program can get a value of a type that it cannot name. It can use the fields, methods and traits of such a type, but not its
constructors, constants or variants. Neither can it implement a trait that it cannot name.
"""
from __future__ import annotations

import re
from dataclasses import dataclass
from typing import Iterator

from rustdoc import Item, Json, Workspace, tagged
from signatures import Printer, foreign_name

TYPE_KINDS = ("struct", "enum", "trait")
# Stable Rust cannot name the first four. The others follow from private fields, and are not promised.
IGNORED_TRAITS = {"Freeze", "UnsafeUnpin", "StructuralPartialEq", "TrivialClone", "UnwindSafe", "RefUnwindSafe", "Drop"}
MENTION = re.compile(r"@(\d+)")

# A type, a trait, or the path of a module.
Owner = Item | str


@dataclass(frozen=True)
class Fact:
    # Each `@` stands for the next of `types`.
    text: str
    types: tuple[Item, ...]

    @staticmethod
    def printed(printer: Printer, text: str) -> Fact:
        return Fact(MENTION.sub("@", text), tuple(printer.mentioned[int(it)] for it in MENTION.findall(text)))


class Surface:
    def __init__(self, workspace: Workspace) -> None:
        self.facts: dict[Owner, list[Fact]] = {}
        # The paths by which a program can name a type.
        self.exports: dict[Item, list[str]] = {}
        self.unexplored: list[Item] = []
        for name in workspace.public_crates():
            self.facts[name] = [Fact(f"feature {it}", ()) for it in workspace.features(name)]
            self.add_module(name, workspace.crate(name).root)
        added_impls: set[Item] = set()
        while self.unexplored:
            self.explore_types()
            for impl in [it for crate in workspace.crates.values() for it in crate.impls if it not in added_impls]:
                if self.is_usable(impl):
                    added_impls.add(impl)
                    self.add_trait_impl(impl)

    def add(self, owner: Owner, printer: Printer, *texts: str) -> None:
        facts = [Fact.printed(printer, it) for it in texts]
        self.facts.setdefault(owner, []).extend(facts)
        self.unexplored += [it for fact in facts for it in fact.types if it not in self.facts]

    def explore_types(self) -> None:
        while self.unexplored:
            if (item := self.unexplored.pop()) not in self.facts:
                self.add_type(item)

    def add_module(self, path: str, module: Item) -> None:
        for item in module.children(module.inner["items"]):
            if not item.is_public:
                continue
            if item.kind not in ("use", "extern_crate"):
                self.add_export(path, item.name, item)
            elif item.kind == "extern_crate":
                self.add(path, Printer(item.crate), f"use {item.name} = {item.inner['name']}")
            elif not (target := item.crate.definition(item.inner["id"])):
                self.add(path, Printer(item.crate), f"use {item.inner['name']} = {foreign_name(item.crate.path(item.inner['id']))}")
            elif item.inner["is_glob"]:
                self.add_module(path, target)
            else:
                self.add_export(path, item.inner["name"], target)

    def add_export(self, module: str, name: str, item: Item) -> None:
        printer = Printer(item.crate)
        if item.kind == "module":
            self.add_module(f"{module}::{name}", item)
            return
        if item.kind in TYPE_KINDS:
            self.add(module, printer, f"type {name} = {printer.mention(item)}")
        else:
            self.add(module, printer, *declaration(printer, name, item))
        fact = self.facts[module][-1]
        if re.match(r"type .* = @", fact.text):
            self.exports.setdefault(fact.types[0], []).append(f"{module}::{name}")

    def add_type(self, item: Item) -> None:
        printer = Printer(item.crate)
        is_named = item in self.exports
        self.facts[item] = []
        if item.kind == "trait":
            self.add(item, printer, *trait_facts(printer, item, is_named))
            return
        if is_named:
            self.add(item, printer, *shape_facts(printer, item))
        if item.kind == "struct":
            self.add(item, printer, *(f".{it.name}: {printer.type(it.inner)}" for it in fields(item) if it.is_public))
        for impl in item.children(item.inner["impls"]):
            if not impl.inner["trait"]:
                self.add_methods(item, impl)

    def add_methods(self, owner: Item, impl: Item) -> None:
        printer = Printer(impl.crate)
        target = printer.substitutes["Self"] = printer.type(impl.inner["for"])
        condition = "" if MENTION.fullmatch(target) else f" in impl{printer.generics(impl.inner['generics'])} {target}"
        for item in impl.children(impl.inner["items"]):
            if item.is_public and (owner in self.exports or takes_self(item)):
                self.add(owner, printer, *(it + condition for it in declaration(printer, item.name, item)))

    def is_usable(self, impl: Item) -> bool:
        """Whether it implements a trait, and a program can reach all types in its first line."""
        trait = impl.inner["trait"]
        if not trait or impl.inner["is_negative"] or trait["path"].split("::")[-1] in IGNORED_TRAITS:
            return False
        printer = Printer(impl.crate)
        # The type comes first, so that rustdoc need not run for the crate of a trait that only private types implement.
        printer.type(impl.inner["for"])
        if not self.facts.keys() >= set(printer.mentioned):
            return False
        printer.path(trait)
        return self.facts.keys() >= set(printer.mentioned)

    def add_trait_impl(self, impl: Item) -> None:
        printer = Printer(impl.crate)
        target = printer.substitutes["Self"] = printer.type(impl.inner["for"])
        trait = printer.path(impl.inner["trait"]) + ("" if MENTION.fullmatch(target) else f" for {target}")
        owner = printer.mentioned[0]
        self.add(owner, printer, f"impl{printer.generics(impl.inner['generics'])} {trait}")
        for item in impl.children(impl.inner["items"]):
            if item.kind == "assoc_type":
                self.add(owner, printer, f"type {item.name} = {printer.type(item.inner['type'])} in {trait}")


def declaration(printer: Printer, name: str, item: Item) -> list[str]:
    it = item.inner
    match item.kind:
        case "function":
            return printer.function(name, it)
        case "constant" | "assoc_const":
            return [f"const {name}: {printer.type(it['type'])}"]
        case "static":
            return [f"static {name}: {printer.type(it['type'])}"]
        case "type_alias":
            return [f"type {name}{printer.generics(it['generics'])} = {printer.type(it['type'])}"]
        case "assoc_type":
            return [printer.bounded(f"type {name}{printer.generics(it['generics'])}", it["bounds"])]
        case "macro" | "proc_macro":
            return [f"macro {name}"]
    raise ValueError(f"{name} is an unknown kind of item: {item.kind}")


def trait_facts(printer: Printer, trait: Item, is_named: bool) -> Iterator[str]:
    items = trait.children(trait.inner["items"])
    for item in items:
        if is_named or takes_self(item):
            yield from declaration(printer, item.name, item)
    if not is_named:
        yield from (f"extends {printer.bound(it)}" for it in trait.inner["bounds"])
        return
    keyword = "unsafe trait" if trait.inner["is_unsafe"] else "trait"
    yield printer.bounded(keyword + printer.generics(trait.inner["generics"]), trait.inner["bounds"])
    default_keys = {"function": "has_body", "assoc_const": "value", "assoc_type": "type"}
    yield f"requires [{', '.join(sorted(it.name for it in items if not it.inner[default_keys[it.kind]]))}]"
    if trait.inner["is_dyn_compatible"]:
        yield "is dyn compatible"


def shape_facts(printer: Printer, item: Item) -> Iterator[str]:
    """The facts that literals and patterns need."""
    if generics := printer.generics(item.inner["generics"]):
        yield item.kind + generics
    if item.kind == "struct":
        if is_exhaustive(item) and all(it.is_public for it in fields(item)):
            yield "is a unit" if item.inner["kind"] == "unit" else f"all fields: {len(fields(item))}"
        return
    if is_exhaustive(item):
        yield f"all variants: {len(item.inner['variants'])}"
    for variant in item.children(item.inner["variants"]):
        name = f"::{variant.name}"
        named_fields = sorted(f"{it.name}: {printer.type(it.inner)}" for it in fields(variant))
        if not is_exhaustive(variant):
            yield f"{name} {{ .. }}"
            yield from (f"{name}.{it}" for it in named_fields)
        elif variant.inner["kind"] == "plain":
            yield f"{name} = {variant.inner['discriminant']['value']}" if variant.inner["discriminant"] else name
        elif "tuple" in variant.inner["kind"]:
            yield f"{name}({printer.types(it.inner for it in fields(variant))})"
        else:
            yield f"{name} {{ {', '.join(named_fields)} }}"


def fields(item: Item) -> list[Item]:
    content: Json = tagged(item.inner["kind"])[1] or []
    return item.children(content if isinstance(content, list) else content["fields"])


def is_exhaustive(item: Item) -> bool:
    return "non_exhaustive" not in item.json["attrs"]


def takes_self(item: Item) -> bool:
    return item.kind == "function" and any(name == "self" for name, _ in item.inner["sig"]["inputs"])

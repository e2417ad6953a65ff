"""Writes types and signatures as text, without the details that no caller sees: aliases, imports and the names of arguments."""
from __future__ import annotations

import re
from dataclasses import dataclass, field
from typing import Iterable

from rustdoc import Crate, Item, Json, tagged

# The lifetimes that `async_trait` and `ottla_lean::boxed` give to a boxed future, and to its arguments.
FUTURE_LIFETIMES = ("'async_trait", "'future")
ELIDED_LIFETIME = re.compile(r"'(_|life\d+|elided\d+|async_trait|future)")
# The standard library has these names in several modules.
AMBIGUOUS_NAMES = {"Error", "Result", "Write", "Iter", "IterMut", "IntoIter", "Ordering"}


@dataclass
class Printer:
    """Writes a type or trait of the workspace as `@N`, where N is its index in `mentioned`."""

    crate: Crate
    # The text for `Self`, or for the parameters of an alias.
    substitutes: dict[str, str] = field(default_factory=dict)
    mentioned: list[Item] = field(default_factory=list)

    def mention(self, item: Item) -> str:
        self.mentioned.append(item)
        return f"@{len(self.mentioned) - 1}"

    def function(self, name: str, function: Json) -> list[str]:
        """The signature, and a line for each property that a function can gain without a break."""
        header, output = function["header"], function["sig"]["output"]
        properties = [f"fn {name} is const"] if header["is_const"] else []
        if future := generated_future(output):
            output = future[0]["args"]["angle_bracketed"]["constraints"][0]["binding"]["equality"]["type"]
            properties += [f"fn {name} is boxed and {self.path(it)}" for it in future[1:]]
        prefix = ("async " if header["is_async"] or future else "") + ("unsafe " if header["is_unsafe"] else "")
        inputs = ", ".join(self.argument(*it) for it in function["sig"]["inputs"])
        return [f"{prefix}fn {name}{self.generics(function['generics'])}({inputs}){self.result(output)}", *properties]

    def argument(self, name: str, type: Json) -> str:
        if name != "self":
            return self.type(type)
        text = Printer(self.crate, {}, self.mentioned).type(type)
        return text.replace("Self", "self") if text.endswith("Self") else f"self: {text}"

    def result(self, type: Json) -> str:
        return "" if type in (None, {"tuple": []}) else f" -> {self.type(type)}"

    def type(self, type: Json) -> str:
        kind, it = tagged(type)
        match kind:
            case "primitive":
                return it
            case "generic":
                return self.substitutes.get(it) or it
            case "resolved_path":
                return self.path(it)
            case "tuple":
                return f"({self.types(it)}{',' if len(it) == 1 else ''})"
            case "slice":
                return f"[{self.type(it)}]"
            case "array":
                return f"[{self.type(it['type'])}; {it['len']}]"
            case "borrowed_ref":
                return "&" + join(" ", [self.lifetime(it["lifetime"]), "mut" if it["is_mutable"] else "", self.type(it["type"])])
            case "raw_pointer":
                return f"*{'mut' if it['is_mutable'] else 'const'} {self.type(it['type'])}"
            case "impl_trait":
                return f"impl {join(' + ', map(self.bound, it))}"
            case "dyn_trait":
                return "dyn " + join(" + ", [*(self.path(each["trait"]) for each in it["traits"]), self.lifetime(it["lifetime"])])
            case "function_pointer":
                return f"fn({self.types(each for _, each in it['sig']['inputs'])}){self.result(it['sig']['output'])}"
            case "qualified_path":
                return f"{self.type(it['self_type'])}::{it['name']}{angled(self.type_arguments(it['args']))}"
        raise ValueError(f"unknown kind of type: {type}")

    def types(self, types: Iterable[Json]) -> str:
        return ", ".join(map(self.type, types))

    def path(self, path: Json) -> str:
        item = self.crate.definition(path["id"])
        if item and item.kind == "type_alias":
            return self.expanded(item, path["args"])
        name = self.mention(item) if item else foreign_name(self.crate.path(path["id"]))
        if call := (path["args"] or {}).get("parenthesized"):
            return f"{name}({self.types(call['inputs'])}){self.result(call['output'])}"
        return name + angled(self.type_arguments(path["args"]))

    def expanded(self, alias: Item, arguments: Json) -> str:
        printer = Printer(alias.crate, {}, self.mentioned)
        given = self.type_arguments(arguments)
        for parameter in alias.inner["generics"]["params"]:
            text = given.pop(0) if given else printer.type(parameter["kind"]["type"]["default"])
            printer.substitutes[parameter["name"]] = text
        return printer.type(alias.inner["type"])

    def type_arguments(self, arguments: Json) -> list[str]:
        if not arguments:
            return []
        texts = [self.term(it) for it in arguments["angle_bracketed"]["args"]]
        for constraint in arguments["angle_bracketed"]["constraints"]:
            kind, it = tagged(constraint["binding"])
            texts.append(f"{constraint['name']} = {self.term(it)}" if kind == "equality" else self.bounded(constraint["name"], it))
        return texts

    def term(self, term: Json) -> str:
        kind, it = tagged(term)
        if kind == "lifetime":
            return self.lifetime(it)
        return self.type(it) if kind == "type" else it["expr"]

    def lifetime(self, name: str | None) -> str:
        return "" if not name or ELIDED_LIFETIME.fullmatch(name) else self.substitutes.get(name, name)

    def generics(self, generics: Json) -> str:
        """Writes the bounds of a `where` clause beside their parameters."""
        bounds: dict[str, list[Json]] = {}
        defaults = {}
        for parameter in generics["params"]:
            kind, it = tagged(parameter["kind"])
            if kind == "lifetime":
                bounds[self.lifetime(parameter["name"])] = [{"outlives": name} for name in it["outlives"]]
            elif kind == "const":
                bounds[f"const {parameter['name']}: {self.type(it['type'])}"] = []
            elif not it["is_synthetic"]:
                bounds[parameter["name"]] = list(it["bounds"])
                defaults[parameter["name"]] = f" = {self.type(it['default'])}" if it["default"] else ""
        for kind, it in map(tagged, generics["where_predicates"]):
            if kind == "bound_predicate":
                name, added = self.type(it["type"]), it["bounds"]
            else:
                name, added = it["lifetime"], [{"outlives": name} for name in it["outlives"]]
            if any(map(self.bound, added)):
                bounds.setdefault(name, []).extend(added)
        return angled(self.bounded(name, it) + defaults.get(name, "") for name, it in bounds.items())

    def bounded(self, name: str, bounds: list[Json]) -> str:
        return join(": ", [name, join(" + ", map(self.bound, bounds))])

    def bound(self, bound: Json) -> str:
        kind, it = tagged(bound)
        if kind == "trait_bound":
            return ("?" if it["modifier"] == "maybe" else "") + self.path(it["trait"])
        return self.lifetime(it) if kind == "outlives" else f"use<{', '.join(tagged(each)[1] for each in it)}>"


def generated_future(type: Json) -> list[Json]:
    """The traits in `Pin<Box<dyn Future + …>>`, if a macro has made this result of an `async fn`."""
    for wrapper in ("Pin", "Box"):
        path = (type or {}).get("resolved_path")
        if not path or path["path"].split("::")[-1] != wrapper:
            return []
        type = path["args"]["angle_bracketed"]["args"][0]["type"]
    future = type.get("dyn_trait")
    return [it["trait"] for it in future["traits"]] if future and future["lifetime"] in FUTURE_LIFETIMES else []


def foreign_name(path: list[str]) -> str:
    """Rustdoc gives the path of the definition. Its private modules can change with any update, so most of it is left out."""
    crate, name = path[0], path[-1]
    if crate in ("std", "core", "alloc"):
        return f"{path[1]}::{name}" if name in AMBIGUOUS_NAMES and path[1] != "result" else name
    if path[:2] == ["tokio", "sync"] and name in ("Sender", "Receiver"):
        return f"tokio::{path[2]}::{name}"
    return f"{crate}::{name}" if len(path) > 1 else crate


def angled(parts: Iterable[str]) -> str:
    text = join(", ", parts)
    return f"<{text}>" if text else ""


def join(separator: str, parts: Iterable[str]) -> str:
    return separator.join(filter(None, parts))

"""The public surface of a workspace as lines of text, from rustdoc's JSON. A program breaks only if a line goes.

Every item has one name, whichever file or crate defines it and whichever alias a signature uses. So an item can move freely while its
paths stay. Items below a module ``internal`` do not count. Other hidden items count only if a release had them.
"""

from __future__ import annotations

import json
from collections import defaultdict
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

Json = Any

# The compiler's own traits cannot be named by a program.
UNSTABLE = {"Freeze", "StructuralPartialEq", "TrivialClone", "UnsafeUnpin"}


@dataclass(frozen=True)
class Item:
    crate: str
    id: str


def tagged(value: Json) -> tuple[str, Json]:
    """The variant and the content of a Rust enum in JSON."""
    return (value, None) if isinstance(value, str) else next(iter(value.items()))


def angled(parts: Iterable[str]) -> str:
    text = ", ".join(parts)
    return text and f"<{text}>"


class Workspace:
    """The crates' items, and all paths by which a program reaches them."""

    def __init__(self, folder: Path) -> None:
        self.crates = {path.stem: json.loads(path.read_bytes()) for path in sorted(folder.glob("*.json"))}
        self.defined = {
            (place["kind"], *place["path"]): Item(crate, id)
            for crate, docs in self.crates.items()
            for id, place in docs["paths"].items()
            if place["crate_id"] == 0 and id in docs["index"]
        }
        self.paths: dict[Item | str, list[str]] = defaultdict(list)
        for crate, docs in self.crates.items():
            self.visit(crate, Item(crate, str(docs["root"])))

    def __getitem__(self, item: Item) -> Json:
        return self.crates[item.crate]["index"][item.id]

    def resolve(self, crate: str, id: int) -> Item | str:
        """An item of the workspace, or the name of another library's item. An alias that only renames is its target."""
        docs, item = self.crates[crate], Item(crate, str(id))
        if item.id not in docs["index"] or self[item]["crate_id"] != 0:
            place = docs["paths"].get(item.id, {"kind": "", "path": [crate, "_"]})
            found = self.defined.get((place["kind"], *place["path"]))
            if found is None:
                library, name = place["path"][0], place["path"][-1]
                if library in ("core", "alloc", "std"):
                    return f"{place['path'][1]}::{name}".removeprefix(f"{name.lower()}::")
                return f"unnamed::{name}" if library in self.crates else "::".join(place["path"])
            item = found
        target = self[item]["inner"].get("type_alias", {}).get("type", {}).get("resolved_path")
        renamed = target and not target["args"] and self.resolve(item.crate, target["id"])
        return renamed if isinstance(renamed, Item) else item

    def visit(self, path: str, item: Item | str) -> None:
        self.paths[item].append(path)
        if isinstance(item, Item) and "module" in self[item]["inner"]:
            for name, child in self.children(item):
                if name != "internal":
                    self.visit(f"{path}::{name}", child)

    def children(self, module: Item) -> Iterator[tuple[str, Item | str]]:
        for id in self[module]["inner"]["module"]["items"]:
            child = self[Item(module.crate, str(id))]
            kind, inner = tagged(child["inner"])
            if child["visibility"] != "public":
                continue
            target = self.resolve(module.crate, inner["id"] if kind == "use" else id)
            if kind != "use":
                yield child["name"], target
            elif inner["is_glob"] and isinstance(target, Item):
                yield from self.children(target)
            else:
                yield inner["name"], target


class Surface:
    """The lines of a workspace. Of an item's paths, the one that the baseline's lines use is its name."""

    def __init__(self, workspace: Workspace, baseline: Iterable[str] = ()) -> None:
        known = {line.split(" ")[0] for line in baseline if line.split(" ")[1] != "="}
        self.workspace, self.crate, self.owner = workspace, "", "Self"
        self.names: dict[Item, str] = {}
        self.lines: set[str] = set()
        self.hidden: set[str] = set()
        for item, paths in workspace.paths.items():
            if isinstance(item, Item):
                home = f"{item.crate}::"
                self.names[item] = min((path not in known, not f"{path}::".startswith(home), len(path), path) for path in paths)[-1]
            name = self.names[item] if isinstance(item, Item) else item
            self.lines.update(f"{path} = {name}" for path in paths if path != name)
        for item, name in self.names.items():
            self.crate, self.owner = item.crate, "Self"
            self.describe(name, workspace[item])

    def member(self, id: int) -> Json:
        return self.workspace[Item(self.crate, str(id))]

    def describe(self, name: str, item: Json) -> None:
        kind, inner = tagged(item["inner"])
        generics = self.generics(inner["generics"]) if isinstance(inner, dict) and "generics" in inner else ""
        rest = ""
        if {"other": "#[doc(hidden)]"} in item["attrs"]:
            self.hidden.add(name)
        if kind in ("struct", "enum"):
            self.owner = name
            rest = self.fields(item) if kind == "struct" else self.variants(name, item)
            for id in inner["impls"]:
                self.implementation(name, self.member(id)["inner"]["impl"])
        elif kind == "trait":
            rest = self.trait(name, inner)
        elif kind == "function":
            kind, rest = " ".join([word for word in ("async", "unsafe") if inner["header"][f"is_{word}"]] + ["fn"]), self.call(inner["sig"])
            if inner["header"]["is_const"]:
                self.lines.add(f"{name} is const")
        elif kind == "assoc_type":
            rest = f": {self.bounds(inner['bounds'])}"
        elif kind not in ("module", "macro"):
            rest = f": {self.type(inner['type'])}"
        self.lines.add(f"{name} {kind}{generics}{rest}")

    def fields(self, item: Json) -> str:
        """The public fields of a struct or a variant. They share a line, so one more is a break."""
        owner, inner = tagged(item["inner"])
        shape, content = tagged(inner["kind"])
        fields = [self.member(id) for id in (content if shape == "tuple" else content["fields"] if content else [])]
        public = [field for field in fields if owner == "variant" or field["visibility"] == "public"]
        parts = [f"{field['name']}: {self.type(field['inner']['struct_field'])}" for field in public]
        if len(public) < len(fields) or "non_exhaustive" in item["attrs"]:
            parts.append("..")
        return f" {{ {', '.join(parts)} }}" if parts or content is not None else ""

    def variants(self, name: str, item: Json) -> str:
        variants = [self.member(id) for id in item["inner"]["enum"]["variants"]]
        for variant in variants:
            number = variant["inner"]["variant"]["discriminant"]
            if rest := self.fields(variant) + (f" = {number['value']}" if number else ""):
                self.lines.add(f"{name}::{variant['name']} variant{rest}")
        return f" {{ {', '.join([variant['name'] for variant in variants] + ['..'] * ('non_exhaustive' in item['attrs']))} }}"

    def trait(self, name: str, trait: Json) -> str:
        required = []
        for member in map(self.member, trait["items"]):
            self.describe(f"{name}::{member['name']}", member)
            inner = tagged(member["inner"])[1]
            if not inner.get("has_body") and not inner.get("value"):
                required.append(member["name"])
        if trait["is_dyn_compatible"]:
            self.lines.add(f"{name} is dyn compatible")
        for block in (self.member(id)["inner"]["impl"] for id in trait["implementations"]):
            self.add_unless_internal(f"{name} for{self.generics(block['generics'])} {self.type(block['for'])}")
        return f": {self.bounds(trait['bounds'])} requires {{ {', '.join(sorted(required))} }}"

    def implementation(self, name: str, block: Json) -> None:
        if block["blanket_impl"] or block["is_negative"]:
            return
        members, generics = [self.member(id) for id in block["items"]], self.generics(block["generics"])
        self.owner = self.type(block["for"])
        if block["trait"] is None:
            for member in (member for member in members if member["visibility"] == "public"):
                self.describe(f"{name}::{member['name']}" + (generics and f" in{generics}"), member)
        elif block["trait"]["path"].split("::")[-1] not in UNSTABLE:
            types = [f" {it['name']} = {self.type(it['inner']['assoc_type']['type'])}" for it in members if "assoc_type" in it["inner"]]
            target = "" if self.owner == name else f" for {self.owner}"
            self.add_unless_internal(f"{name} impl {self.path(block['trait'])}{target}{generics and ' in'}{generics}{''.join(types)}")

    def add_unless_internal(self, line: str) -> None:
        if "unnamed::" not in line:
            self.lines.add(line)

    def generics(self, generics: Json) -> str:
        parts = []
        for parameter in generics["params"]:
            kind, inner = tagged(parameter["kind"])
            if kind == "const":
                parts.append(f"const {parameter['name']}: {self.type(inner['type'])}")
            elif kind == "type" and not inner["is_synthetic"]:
                default = f" = {self.type(inner['default'])}" if inner["default"] else ""
                parts.append(f"{parameter['name']}: {self.bounds(inner['bounds'])}".rstrip(": ") + default)
            elif kind == "lifetime":
                parts.append(": ".join([parameter["name"], *inner["outlives"]]))
        for kind, inner in map(tagged, generics["where_predicates"]):
            parts.append(f"{self.type(inner['type'])}: {self.bounds(inner['bounds'])}" if kind == "bound_predicate" else json.dumps(inner))
        return angled(parts)

    def bounds(self, bounds: Json) -> str:
        parts = []
        for kind, inner in map(tagged, bounds):
            if kind == "trait_bound":
                parts.append("?" * (inner["modifier"] == "maybe") + self.path(inner["trait"]))
            else:
                parts.append(inner if kind == "outlives" else f"use<{', '.join(tagged(name)[1] for name in inner)}>")
        return " + ".join(sorted(parts))

    def call(self, signature: Json) -> str:
        inputs = [self.type(type).replace(self.owner, "self") if name == "self" else self.type(type) for name, type in signature["inputs"]]
        return f"({', '.join(inputs)})" + (f" -> {self.type(signature['output'])}" if signature["output"] else "")

    def path(self, path: Json) -> str:
        target = self.workspace.resolve(self.crate, path["id"])
        if isinstance(target, str):
            return target + self.arguments(path["args"])
        alias = self.workspace[target]["inner"].get("type_alias")
        if alias is None:
            return self.names.get(target, f"unnamed::{self.workspace[target]['name']}") + self.arguments(path["args"])
        crate, self.crate = self.crate, target.crate
        text, self.crate = self.type(alias["type"]), crate
        return text + self.arguments(path["args"])

    def arguments(self, arguments: Json) -> str:
        if not arguments:
            return ""
        kind, inner = tagged(arguments)
        if kind == "parenthesized":
            return self.call({**inner, "inputs": [("", type) for type in inner["inputs"]]})
        parts = [self.type(it) if kind == "type" else it["expr"] if kind == "const" else it for kind, it in map(tagged, inner["args"])]
        for constraint in inner["constraints"]:
            kind, it = tagged(constraint["binding"])
            parts.append(f"{constraint['name']} = {self.type(it['type']) if kind == 'equality' else self.bounds(it)}")
        return angled(parts)

    def type(self, type: Json) -> str:
        match tagged(type):
            case "generic", "Self":
                return self.owner
            case "generic" | "primitive", name:
                return str(name)
            case "resolved_path", path:
                return self.path(path)
            case "borrowed_ref" | "raw_pointer" as kind, it:
                lifetime = f"{it['lifetime']} " if it.get("lifetime") else ""
                return f"{'&' if kind == 'borrowed_ref' else '*'}{lifetime}{'mut ' * it['is_mutable']}{self.type(it['type'])}"
            case "tuple", parts:
                return f"({', '.join(map(self.type, parts))})"
            case "slice", it:
                return f"[{self.type(it)}]"
            case "array", it:
                return f"[{self.type(it['type'])}; {it['len']}]"
            case "impl_trait", bounds:
                return f"impl {self.bounds(bounds)}"
            case "dyn_trait", it:
                return "dyn " + " + ".join(filter(None, [*sorted(self.path(bound["trait"]) for bound in it["traits"]), it["lifetime"]]))
            case "function_pointer", it:
                return f"fn{self.call(it['sig'])}"
            case "qualified_path", it:
                return f"{self.type(it['self_type'])}::{it['name']}"
        raise ValueError(f"rustdoc has written a kind of type that is not known here: {type}")

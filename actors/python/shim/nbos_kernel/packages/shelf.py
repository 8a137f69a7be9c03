"""The packages that the cluster keeps for a project, whichever of its sessions installed them (`shelf.rs`).

The label of a package is its parcel as JSON, with the chunks of each part.
"""

from __future__ import annotations

import json
import time
from collections.abc import Iterator
from dataclasses import asdict

from nbos_kernel.packages.parcel import Parcel, described
from nbos_kernel.wire.chunks import CHUNK, Layout
from nbos_kernel.wire.questions import Ask, unanswered
from nbos_kernel.wire.streams import Body

# For each part of a package: its list of files, then their content.
Stock = list[list[Layout]]


class Shelf:
    def __init__(self) -> None:
        self.ask: Ask = unanswered
        self._stocks: dict[Parcel, Stock] = {}

    def news(self) -> list[Parcel]:
        """What was put there since the last call."""
        labels = [json.loads(text) for text in self.ask({"for": "labels"}).texts]
        before, self._stocks = self._stocks, {described(label): label["stock"] for label in labels}
        return [it for it in self._stocks if it not in before]

    def has(self, it: Parcel) -> bool:
        return it in self._stocks

    def parts(self, it: Parcel, end: float) -> Iterator[Body]:
        for listing, *contents in self._stocks[it]:
            if time.monotonic() > end:
                raise OSError("its files did not arrive in time")
            yield Body(self._read(listing), [self._read(content) for content in contents])

    def put(self, it: Parcel, stock: Stock) -> None:
        layouts = [layout for part in stock for layout in part]
        chunks = [(name, min(CHUNK, layout["size"] - at * CHUNK)) for layout in layouts for at, name in enumerate(layout["chunks"])]
        label = json.dumps({**asdict(it), "stock": stock})
        self.ask({"for": "shelving", "name": it.key, "when": it.when, "label": label, "chunks": chunks})

    def _read(self, layout: Layout) -> bytes:
        return b"".join(self.ask({"for": "chunk", "name": name}).chunk for name in layout["chunks"])

"""An mdBook preprocessor. It adds the page of each error code, and refuses a site that lacks any other page.

mdBook renders only what SUMMARY.md lists, and a list of all error codes there would soon be out of date.
"""

import json
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

DOCS = Path(__file__).parent
INDEX = "reference/errors.md"

Chapter = dict[str, Any]


def chapters(items: list[Any]) -> Iterator[Chapter]:
    for item in items:
        if isinstance(item, dict) and "Chapter" in item:
            yield item["Chapter"]
            yield from chapters(item["Chapter"]["sub_items"])


def error_page(page: Path, parent: Chapter, position: int) -> Chapter:
    path = f"errors/{page.name}"
    return {
        "name": page.stem,
        "content": page.read_text(encoding="utf-8"),
        "number": [*parent["number"], position],
        "sub_items": [],
        "path": path,
        "source_path": path,
        "parent_names": [parent["name"]],
    }


def main() -> None:
    # mdBook first asks whether the preprocessor supports its renderer. Exit code 0 means yes.
    if sys.argv[1:]:
        return
    _, book = json.load(sys.stdin)
    # mdBook 0.4 calls the items "sections".
    listed = {chapter["source_path"]: chapter for chapter in chapters(book.get("items") or book["sections"])}
    errors = sorted(DOCS.glob("errors/*.md"))
    others = {str(page.relative_to(DOCS)) for page in DOCS.rglob("*.md") if page not in errors}
    if missing := sorted(others - {"SUMMARY.md", *listed}):
        sys.exit(f"docs/SUMMARY.md does not list {', '.join(missing)}")
    index = listed[INDEX]
    index["sub_items"] = [{"Chapter": error_page(page, index, at)} for at, page in enumerate(errors, 1)]
    json.dump(book, sys.stdout)


if __name__ == "__main__":
    main()

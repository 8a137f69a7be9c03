"""Uploads in JupyterLab's file browser: `uploading.py STEP ADDRESS TOKEN DIRECTORY`."""

from __future__ import annotations

import sys

from notebook import browse
from playwright.sync_api import Page, Route, expect

_NOTICE = "NB0914: '<b>table' stays on this host"


def pieces(page: Page, address: str, token: str) -> None:
    names: list[str | None] = []

    def stays(route: Route) -> None:
        """The cluster has one disk, so the notice is added on the way."""
        piece, answer = route.request.post_data_json or {}, route.fetch()
        if "chunk" in piece:
            names.append(piece.get("upload"))
        route.fulfill(response=answer, json=answer.json() | ({"message": _NOTICE} if piece.get("chunk") == -1 else {}))

    page.route("**/api/contents/table*", stays)
    page.goto(f"{address}/lab?token={token}")
    with page.expect_file_chooser() as chooser:
        page.locator("#filebrowser [title='Upload Files']").click()
    chooser.value.set_files({"name": "table", "mimeType": "text/plain", "buffer": b"x" * 2_500_000})
    expect(page.get_by_text(_NOTICE)).to_be_visible()
    assert names[0] and names == [names[0]] * 3, names


if __name__ == "__main__":
    browse(globals()[sys.argv[1]], *sys.argv[2:])

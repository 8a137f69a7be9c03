"""Runs a notebook beside a plain kernel, with changes of process between its cells."""

from __future__ import annotations

import tempfile
from collections.abc import Callable, Sequence

from moving import DEADLINE, Moving, moving
from stock import StockKernel

MOVE, CRASH = Moving.move, Moving.crash


def in_a_heap(names: str) -> str:
    """The cell that puts these variables into a large list. The walk takes its name first, so the scanner meets them before it."""
    return f"zz = [[i] for i in range(1200)] + [[{names}]]"


def check_beside_plain(steps: Sequence[str | Callable[[Moving], object]], **env: str) -> None:
    """Each cell prints what it prints in a plain kernel, and nbos has nothing to say. The plain kernel skips the other steps."""
    expected = iter(_plainly([it for it in steps if isinstance(it, str)], env))
    with moving(NBOS_CHECK="on", **env) as session:
        for number, step in enumerate(steps):
            if isinstance(step, str):
                shown, wanted = session.run(step), next(expected)
                assert shown == wanted, f"step {number}: {step}\n{shown}\n-- in place of --\n{wanted}"
            else:
                step(session)
            assert complaints(session) == session.pinned() == [], (number, session.notices, session.manifest.pinned)


def complaints(session: Moving) -> list[str]:
    """All notices but the one that a crash has come before the check of copies, which depends on the machine's speed."""
    return [it for it in session.notices if "were not checked before" not in it]


def _plainly(cells: list[str], env: dict[str, str]) -> list[str]:
    with tempfile.TemporaryDirectory() as folder:
        kernel = StockKernel(folder, DEADLINE, env)
        try:
            results = [kernel.execute(it) for it in cells]
        finally:
            kernel.end()
    for result in results:
        assert result.status == "ok", "\n".join(result.reply["traceback"])
    return [it.text.strip() for it in results]


def with_library(tmp_path, source, **modules):
    """The cell that imports it as `lib`. With further modules it is a package."""
    (site := tmp_path / "site-packages").mkdir()
    for name, text in {"lib/__init__" if modules else "lib": source, **{f"lib/{name}": it for name, it in modules.items()}}.items():
        (site / name).parent.mkdir(exist_ok=True)
        (site / f"{name}.py").write_text(text)
    return f"import sys; sys.path.append({str(site)!r}); import lib"

"""The magics and shell commands in a cell's syntax tree, and what IPython's own magics can do."""

from __future__ import annotations

import ast
from typing import NamedTuple

# These magics run nothing but themselves.
HARMLESS = frozenset(
    "cd colors hist history html HTML javascript js latex lsmagic markdown matplotlib nbos pprint precision pwd svg SVG who who_ls "
    "writefile xmode".split()
)
HELP = frozenset("pinfo pinfo2 pdoc pdef psource pfile".split())
# The last text of these is a script of the shell. ``!command`` counts as ``%system command``.
SCRIPTS = frozenset({"bash", "sh", "sx", "system"})
PACKAGES = frozenset("pip uv conda mamba micromamba".split())
# These magics change no existing variable. A new name that they bind is found by its identity.
QUIET = (HARMLESS | HELP | SCRIPTS | PACKAGES).union(
    "alias autosave config dirs edit env file load_ext ls magic mkdir more notebook page perl popd psearch pushd pycat recall rehashx "
    "ruby script set_env unalias whos".split()
)
# The argument or the body of these is ordinary code.
CODE = frozenset("time timeit capture prun".split())
# IPython turns magics and commands into calls of these methods of its shell.
CALLS = frozenset({"run_line_magic", "run_cell_magic", "system", "getoutput"})


class Magic(NamedTuple):
    name: str
    # The line, and the body of a cell magic.
    texts: tuple[str, ...]

    def sources(self) -> list[str]:
        """The code that the magic runs. The options before it are not code."""
        if self.name not in CODE:
            return []
        line, sources = self.texts[0] if self.texts else "", list(self.texts[1:2])
        if line and (self.name in ("time", "timeit") or not sources and self.name != "capture"):
            sources.append(_without_options(line))
        return sources


def magic_of(node: ast.AST) -> Magic | None:
    """The magic or command that a call stands for, if all of its texts are written out."""
    match node:
        case ast.Call(ast.Attribute(shell, method), [_, *_] as arguments, []) if method in CALLS and is_shell(shell):
            texts = tuple(it.value for it in arguments if isinstance(it, ast.Constant) and isinstance(it.value, str))
            if len(texts) == len(arguments):
                return Magic(texts[0], texts[1:]) if method.endswith("_magic") else Magic("system", texts[:1])
    return None


def is_shell(node: ast.AST) -> bool:
    """``get_ipython()``, which the transformed source of a magic begins with."""
    return isinstance(node, ast.Call) and isinstance(node.func, ast.Name) and node.func.id == "get_ipython"


def _without_options(line: str) -> str:
    words = line.split(" ")
    while words and words[0].startswith("-"):
        # "-n 10" and "-n10": an option's value is a number or an option itself.
        words.pop(0)
        if words and words[0].isdigit():
            words.pop(0)
    return " ".join(words)

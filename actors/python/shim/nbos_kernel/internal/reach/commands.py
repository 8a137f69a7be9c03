"""Shell commands that use no GPU. Any other program may, so it runs under a lease."""

from __future__ import annotations

import os
import re
import shlex
from typing import Any

# These run no other program of the user's choice.
_PLAIN = frozenset(
    """: [ 7z apt apt-get base64 basename bunzip2 bzip2 cat cd chmod chown cmp column comm cp curl cut date df diff dirname dpkg du echo
    egrep exit export false file free gdown grep groups gunzip gzip head hexdump hostname id jq kaggle kill ln ls lsb_release lsblk lscpu
    lsof md5sum mkdir mktemp mv nl nproc nvcc nvidia-smi od paste pgrep ping pip pip3 pkill printf ps pwd readlink realpath rev rg rm rmdir
    rsync scp sed seq set sha1sum sha256sum shuf sleep sort split stat tac tail tar tee test top touch tr tree true type ulimit uname uniq
    unrar unzip uptime wc wget whereis which who whoami xxd xz zcat zip zstd""".split()
)
# These do so only with an argument that matches.
_RUNS = {
    "find": "^-(exec|ok)",
    "awk": r"system|getline|\||^-f",
    "git": "^(bisect|submodule|rebase|-c)$",
    **dict.fromkeys(("uv", "conda", "mamba", "micromamba"), "^(run|tool)$"),
}
# Words of the shell before a command.
_BEFORE = frozenset("if then else elif fi do done while until time sudo ! { }".split())
_HIDES = re.compile(r"`|[$<>]\(|<<|CUDA_VISIBLE_DEVICES|NBOS_GPUS|\bPATH=|LD_PRELOAD")
_SEPARATORS = "();&|\n"


def is_plain(command: Any) -> bool:
    """Whether a script of the shell, or the arguments of one program, need no GPU."""
    if isinstance(command, list | tuple):
        return _is_plain_call([os.fsdecode(it) for it in command])
    if not isinstance(command, str) or _HIDES.search(command):
        return False
    lines = (line for line in command.replace("\\\n", " ").splitlines() if not line.lstrip().startswith("#"))
    words = shlex.shlex(re.sub(r">&\d|&>", " > ", "\n".join(lines)), posix=True, punctuation_chars=_SEPARATORS)
    words.whitespace, words.whitespace_split, words.commenters = " \t", True, ""
    calls: list[list[str]] = [[]]
    try:
        for word in words:
            if word and not word.strip(_SEPARATORS):
                calls.append([])
            elif calls[-1] or not (word in _BEFORE or re.match(r"\w+=", word)):
                calls[-1].append(word)
    except ValueError:
        return False  # a quote is not closed
    return all(call[0] == "for" or _is_plain_call(call) for call in calls if call)


def _is_plain_call(words: list[str]) -> bool:
    folder, program = os.path.split(words[0] if words else "")
    if re.fullmatch(r"python[\d.]*", program):
        return words[1:3] == ["-m", "pip"] or words[1:] in (["--version"], ["-V"])
    if folder not in ("", "/bin", "/usr/bin"):
        return False
    return program in _PLAIN or (program in _RUNS and not any(re.search(_RUNS[program], it) for it in words[1:]))

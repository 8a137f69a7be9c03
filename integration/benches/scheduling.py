"""scheduling.py NBOS TRACE: runs the commands of docs/internals/results/scheduling.md, and replaces the table below each.

A command with `--out NAME` also makes the charts that the page shows as `scheduling/…svg` up to the next command.
"""

import re
import shlex
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

PAGE = Path(__file__).resolve().parents[2] / "docs/internals/results/scheduling.md"
# A block of commands, the table below it if there is one, and the text up to the next block.
SECTION = re.compile(r"(```sh\n(.*?)```\n\n)(?:\|[^\n]*\n)*(.*?)(?=```sh|\Z)", re.DOTALL)
COLUMNS = ["POLICY", "GPU-HOURS", "SAVED", "AT ONCE", "SAME HOST", "MOVES", "DELAY MEAN", "P95", "P99", "MARGIN"]


def table(printed: str) -> str:
    head, *rows = (re.split(r" {2,}", line.strip()) for line in printed.split("\n\n")[1].splitlines())
    cells = [[row[head.index(column)].removesuffix(" s") for column in COLUMNS] for row in rows]
    lines = [[column.lower().replace("gpu", "GPU") for column in COLUMNS], ["---"] * len(COLUMNS)]
    lines += [["**nbos**" if name == "nbos" else name, *figures] for name, *figures in cells]
    return "".join(f"| {' | '.join(line)} |\n" for line in lines)


def simulate(section: re.Match[str], nbos: Path, folder: Path) -> str:
    block, commands, text = section.groups()
    for command in commands.replace("\\\n", "").splitlines():
        _, *words = shlex.split(command)
        printed = subprocess.run([nbos, *words], cwd=folder, check=True, capture_output=True, text=True).stdout
    for chart in re.findall(r"\]\(scheduling/(\w+\.svg)\)", text):
        shutil.copy(folder / words[words.index("--out") + 1] / chart, PAGE.parent / "scheduling" / chart)
    # A block that is followed by a picture only draws charts.
    return block + ("" if text.startswith("![") else table(printed)) + text


def main() -> None:
    nbos, trace = (Path(argument).resolve() for argument in sys.argv[1:])
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        (folder / "sensei_june_60sec.csv").symlink_to(trace)
        PAGE.write_text(SECTION.sub(lambda section: simulate(section, nbos, folder), PAGE.read_text()))


if __name__ == "__main__":
    main()

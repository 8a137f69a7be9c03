"""Takes the pages of JupyterLab and Notebook out of their wheels. Text gets a compressed copy beside it, which browsers load faster."""

import gzip
import shutil
import sys
import zipfile
from pathlib import Path, PurePosixPath

COMPRESSED = {".css", ".js", ".json", ".svg"}


def unpack(wheel: Path, target: Path) -> None:
    with zipfile.ZipFile(wheel) as archive:
        for name in archive.namelist():
            parts = PurePosixPath(name).parts
            if parts[1:5] == ("data", "share", "jupyter", "lab") and parts[0].endswith(".data"):
                file = target.joinpath(*parts[5:])
            elif parts[1:5] == ("data", "share", "jupyter", "labextensions") and parts[0].endswith(".data"):
                file = target.joinpath(*parts[4:])
            elif parts[:2] in (("notebook", "static"), ("notebook", "templates")):
                file = target.joinpath(*parts)
            elif parts[0].endswith(".dist-info") and parts[-1].startswith("LICENSE"):
                file = target / parts[0] / parts[-1]
            else:
                continue
            file.parent.mkdir(parents=True, exist_ok=True)
            with archive.open(name) as source, file.open("wb") as copy:
                shutil.copyfileobj(source, copy)
            if file.suffix in COMPRESSED:
                file.with_name(file.name + ".gz").write_bytes(gzip.compress(file.read_bytes(), 6, mtime=0))


for each in Path(sys.argv[1]).glob("*.whl"):
    unpack(each, Path(sys.argv[2]))

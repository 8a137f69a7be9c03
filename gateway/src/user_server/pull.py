"""Follows a link of nbgitpuller with that package's own merge. Its page cannot work here, because a user's server has no login."""

import asyncio
import os
import subprocess
from pathlib import Path, PurePosixPath
from urllib.parse import quote

from jupyter_server.base.handlers import JupyterHandler
from tornado.web import authenticated

# Two pulls into one folder would meet at Git's lock.
turn = asyncio.Lock()


class Pull(JupyterHandler):  # type: ignore[misc]
    @authenticated  # type: ignore[untyped-decorator]
    async def post(self) -> None:
        link = {name.lower(): self.get_argument(name) for name in self.request.query_arguments}
        said: list[str] = []
        try:
            async with turn:
                folder = await asyncio.to_thread(pull, link, Path(self.serverapp.root_dir), said)
        except Exception as error:  # noqa: BLE001 - the user needs each cause
            for cause in (error, error.__context__):
                if isinstance(cause, subprocess.CalledProcessError):
                    said.append(str(cause.stderr or ""))
            self.set_status(400)
            self.set_header("Content-Type", "text/plain; charset=utf-8")
            await self.finish(f"NB0591: the files cannot be fetched: {str(error) or type(error).__name__}\n\n{''.join(said)}")
            return
        page = link.get("urlpath") or f"lab/tree/{folder / link.get('subpath', '')}"
        self.redirect("/" + quote(page, safe="/?=&#%").lstrip("/"), status=303)


def pull(link: dict[str, str], home: Path, said: list[str]) -> PurePosixPath:
    try:
        from nbgitpuller.pull import GitPuller
    except ImportError:
        raise ValueError("your admin has to add nbgitpuller to [python] packages") from None
    repository = link.get("repo", "")
    folder = PurePosixPath(link.get("targetpath") or repository.rstrip("/").rpartition("/")[2])
    # Hidden folders have settings that run code, such as IPython's.
    if not repository or not folder.parts or folder.is_absolute() or any(name.startswith(".") for name in folder.parts):
        raise ValueError("the link must name a repository, and a folder among your files that is not hidden")
    if (home / folder).exists() and not (home / folder / ".git").exists():
        raise ValueError(f"your folder '{folder}' is no Git repository at this gateway; rename it, and follow the link again")
    os.environ["GIT_TERMINAL_PROMPT"] = "0"
    depth = int(link["depth"]) if link.get("depth") else None
    said.extend(GitPuller(repository, str(home / folder), branch=link.get("branch") or None, depth=depth).pull())
    return folder

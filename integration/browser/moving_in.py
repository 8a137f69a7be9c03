"""Three users take the steps of the page "Set up a lab": `moving_in.py ADDRESS DIRECTORY BLOCK…`."""

from __future__ import annotations

import re
import subprocess
import sys
from pathlib import Path

from lab import choose
from notebook import Notebook, browse
from playwright.sync_api import Page, expect

ADDRESS, DIRECTORY, COURSE, LINK, CELL, SCRIPT = (word.strip() for word in sys.argv[1:])


def log_in(page: Page, user: str, address: str) -> None:
    page.goto("about:blank")
    page.context.clear_cookies()
    page.goto(address)
    page.get_by_label("Token").fill(Path(f"{user}.token").read_text().strip())
    page.get_by_role("button").click()


def in_terminal(page: Page, commands: str) -> str:
    """Types into a new terminal, and gives the last command's exit code, which the terminal shows as its title."""
    page.locator(".jp-LauncherCard:visible", has_text="Terminal").click()
    expect(page.locator(".lm-DockPanel-tabBar .lm-mod-current")).to_contain_text(re.compile(r"Terminal \w|@"))
    page.locator(".jp-Terminal:visible .xterm-screen").click()
    page.keyboard.type(f"PS1=; {commands}; printf '\\033]0;ended %s\\007' $?\n")
    return str(page.locator(".lm-DockPanel-tabBar .lm-mod-current", has_text="ended").inner_text().split()[-1])


def fetch(page: Page) -> None:
    page.get_by_role("button", name="Fetch and Open").click()
    expect(page.locator(".jp-DirListing-itemText", has_text="train.py")).to_be_visible()
    choose(page, "File", "New Launcher")


def work(page: Page, user: str) -> None:
    log_in(page, user, LINK)
    # Chromium cannot take a picture while it changes to the next page.
    expect(page.get_by_role("button", name="Fetch and Open")).to_be_visible()
    page.screenshot(path="moving-in-link.png")
    fetch(page)
    page.locator(".jp-LauncherCard[data-category=Notebook]:visible", has_text="this project").click()
    Notebook(page).run(CELL)
    assert Path(f"lab/results/{user}.txt").read_text()
    page.screenshot(path="moving-in-project.png")
    choose(page, "File", "New Launcher")
    assert in_terminal(page, "echo '# mine' >> ~/course/train.py; touch ~/shared/data/$USER") == ("0" if user == "ada" else "1")
    with page.context.expect_page() as opened:
        choose(page, "Help", "Tokens for Editors and Scripts")
    opened.value.get_by_role("button", name="Make a Token").click()
    line = opened.value.locator("#shell", has_text="NBOS_TOKEN").inner_text().splitlines()[0]
    opened.value.close()
    ended = subprocess.run(["bash", "-ec", f"{line}\n{SCRIPT}"], capture_output=True, text=True, check=False)
    assert ended.returncode == 0 and "| trained |" in ended.stdout, ended


def moving_in(page: Page, address: str, _: str) -> None:
    page.on("dialog", lambda dialog: dialog.accept())
    log_in(page, "ada", address)
    assert in_terminal(page, COURSE) == "0"
    for user in ("bob", "eve", "ada"):
        work(page, user)

    # The second week's link is one for JupyterHub, and a student's edit survives it.
    choose(page, "File", "New Launcher")
    assert in_terminal(page, f"cd ~/shared/data/course && touch week2.py && {COURSE.splitlines()[-1]}") == "0"
    log_in(page, "bob", LINK.replace("/git-pull", "/hub/user-redirect/git-pull") + "&urlpath=lab%2Ftree%2Fcourse")
    fetch(page)
    assert in_terminal(page, "grep mine ~/course/train.py && ls ~/course/week2.py") == "0"
    page.goto(f"{address}/lab/tree/shared/results")
    expect(page.locator(".jp-DirListing-itemText")).to_have_text(["ada.txt", "bob.txt", "eve.txt"])
    for wrong in ("&targetPath=../eve/x", "&targetPath=.ipython", "&targetPath=shared/data/x", "&branch=none", "<i>"):
        page.goto(LINK + wrong)
        expect(page.locator("i")).to_have_count(0)
        page.get_by_role("button", name="Fetch and Open").click()
        expect(page.locator("body")).to_contain_text("NB0591")


if __name__ == "__main__":
    browse(moving_in, ADDRESS, "", DIRECTORY)

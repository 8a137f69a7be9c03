"""Two users in one browser: `logins.py STEP ADDRESS TOKEN DIRECTORY`."""

import sys
from pathlib import Path

from lab import choose
from notebook import Notebook, browse
from playwright.sync_api import Page, expect


def follow(page: Page, link: str) -> None:
    """Follows a link on another site, with which the browser sends no cookie."""
    page.goto(f"data:text/html,<a href='{link}'>look</a>")
    page.get_by_role("link").click()


def own_token(lab: Page) -> None:
    with lab.context.expect_page() as opened:
        choose(lab, "Help", "Tokens for Editors and Scripts")
    page = opened.value
    page.locator("#note").fill("<b>laptop</b>")
    page.get_by_role("button", name="Make a Token").click()
    expect(page.locator("#tokens tbody tr")).to_contain_text("<b>laptop</b>")
    page.screenshot(path="login-tokens.png")
    me = page.locator("#editor").inner_text().replace("/?", "/api/me?")
    assert page.request.get(me).json()["identity"]["username"] == "ada"
    page.get_by_role("button", name="Revoke").click()
    expect(page.locator("#tokens tbody tr")).to_have_count(0)
    assert page.request.get(me).status == 401
    page.close()


def two_users(page: Page, address: str, token: str) -> None:
    headers = {"Authorization": f"token {token}"}
    made = (page.request.post(f"{address}/api/cluster/tokens", headers=headers, data={"user": name}) for name in ("ada", "bob"))
    ada, bob = (answer.json()["token"] for answer in made)
    assert page.request.post(f"{address}/api/contents?token={ada}", data={"type": "notebook"}).ok
    Path("users/ada/Untitled.ipynb").rename("users/ada/plan.ipynb")
    page.set_viewport_size({"width": 1000, "height": 600})
    page.goto(f"{address}/lab/tree/plan.ipynb?token={ada}")
    page.get_by_role("button", name="Log in as ada").click()
    page.get_by_role("button", name="Select Kernel", exact=True).click()
    user = page.locator("#nbos-user")
    expect(user.locator("b")).to_have_text("ada")
    Notebook(page).says("print('her edit')", "her edit")
    expect(page.locator("#nbos-status")).to_contain_text("safe on disk")
    page.screenshot(path="login-lab.png")
    own_token(page)

    other = page.context.new_page()
    other.set_viewport_size({"width": 1000, "height": 600})
    for shown in (token, bob):
        follow(other, f"{address}/cluster?token={shown}")
        expect(other.get_by_role("link", name="Stay ada")).to_be_visible()
    other.screenshot(path="login-question.png")
    other.get_by_role("button", name="Log in as bob").click()
    expect(other.locator("#user")).to_have_text("bob")
    expect(other.locator("#gpus p")).to_have_text("on 1 host")
    expect(other.locator("#hosts")).to_contain_text("h1")
    other.screenshot(path="login-cluster.png")

    page.bring_to_front()
    page.keyboard.press("Control+s")
    expect(page.locator(".jp-Dialog")).to_contain_text("NB0557")
    expect(user.get_by_role("alert", include_hidden=True)).to_contain_text("Not logged in as ada")
    page.screenshot(path="login-refused.png")
    assert not Path("users/bob/plan.ipynb").exists()

    other.goto(f"{address}/tree?token={ada}")
    other.get_by_role("button", name="Log in as ada").click()
    expect(other.locator("#nbos-user b")).to_have_text("ada")
    other.screenshot(path="login-tree.png")
    other.close()
    expect(user.locator("b")).to_have_text("ada")
    page.locator(".jp-Dialog-button").last.click()
    choose(page, "File", "Save Notebook")
    expect(page.locator(".jp-mod-dirty")).to_have_count(0)
    assert "her edit" in Path("users/ada/plan.ipynb").read_text()

    choose(page, "File")
    page.get_by_role("menuitem", name="Log Out").click()
    expect(page.get_by_label("Token")).to_be_visible()
    page.screenshot(path="login-form.png")
    assert page.evaluate("fetch('/api/me').then(answer => answer.status)") == 401
    # `nbos open` comes from a file, which is another site too.
    follow(page, f"{address}/cluster?token={token}")
    expect(page.locator("#user")).to_have_text("admin")


if __name__ == "__main__":
    browse(globals()[sys.argv[1]], *sys.argv[2:])

"""People log in at a provider of OpenID Connect and at a real JupyterHub, and use JupyterLab below a prefix behind nginx."""

import json
import os
import re
import sys
from pathlib import Path

from playwright.sync_api import expect
from stage import DEPLOY, HERE, Nodes, browser, free_port, http, needs, say, start, until

from notebook import Notebook  # isort: skip

os.environ["PATH"] += f":{sys.prefix}/node/node_modules/.bin"
needs("nginx", "chromium", "oidc-provider-mock", "jupyterhub", "configurable-http-proxy")
SECRET = "the-secret-of-the-client"
Path("nbos-client-secret").write_text(f"{SECRET}\r\n")
front = free_port()
# Another name than the providers' makes the browser take them for different sites.
address = f"http://localhost:{front}/nbos"


def serve(login):
    """One node behind nginx."""
    config = f"""
        cluster.replicas = 1
        gateway.base_url = "/nbos/"
        users.proxies = ["127.0.0.1"]
        users.limits = [{{ group = "vision", kernels = 7 }}]
        [login]
        client_secret_file = "{HERE}/nbos-client-secret"
        {login}"""
    nodes = Nodes(1, config).boot()
    location = (DEPLOY / "nginx.conf").read_text().replace("http://127.0.0.1:8888", nodes.url)
    places = "".join(f"{kind}_temp_path {HERE}/nginx;" for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
    server = f"access_log {HERE}/access.log; {places} server {{ listen 127.0.0.1:{front};\n{location}}}"
    Path("nginx.conf").write_text(f"daemon off; master_process off; pid {HERE}/nginx.pid; events {{}} http {{ {server} }}")
    nginx = start("nginx", "nginx", "-e", "stderr", "-c", HERE / "nginx.conf")
    until("nginx answers", lambda: http("GET", f"{address}/readyz")[0] == 200)
    return [nodes.running["h1"], nginx]


def ask(page, path):
    return page.evaluate("path => fetch(path).then(async it => [it.status, await it.json()])", f"{address}/api/{path}")


def works(page, user):
    """The file that JupyterLab makes is the one that the cell sees, and the limit of the provider's group counts."""
    page.locator(".jp-LauncherCard[data-category=Notebook]").first.click()
    Notebook(page).says("import os; print(os.environ['NBOS_OWNER'], os.path.exists('Untitled.ipynb'))", f"{user} True")
    assert [(it["whose"], it["most"]) for it in ask(page, "cluster/limits")[1]] == [("group vision", 7)]
    assert ask(page, "cluster/tree")[0] == 403


def openid(new_page):
    issuer = f"http://127.0.0.1:{free_port()}"
    start("provider", "oidc-provider-mock", "--port", issuer.rsplit(":", 1)[1])
    people = {"ada": ["/vision"], "boss": ["staff"], "eve": ["guests"], "../x": ["vision"]}
    for number, (name, groups) in enumerate(people.items()):
        claims = {"preferred_username": name, "groups": groups}
        until("the provider takes a user", lambda n=number, it=claims: http("PUT", f"{issuer}/users/{n}", it, None)[0] < 300)
    running = serve(f'issuer = "{issuer}"\nclient_id = "nbos"\nallowed_groups = ["vision"]\nadmin_groups = ["staff"]')

    def log_in(number, path):
        page = new_page()
        page.goto(address + path)
        page.get_by_role("link", name="Log in with your account").click()
        page.locator("input[name=sub]").first.fill(str(number))
        page.keyboard.press("Enter")
        return page

    ada = log_in(0, "")
    works(ada, "ada")
    boss = log_in(1, "/cluster")
    expect(boss.locator("#kernels")).to_contain_text("ada")
    assert ask(boss, "cluster/tree")[0] == 200
    expect(log_in(2, "/lab").get_by_role("alert")).to_contain_text(re.compile("NB0556.*none of the groups"))
    stranger = log_in(3, "/lab")
    expect(stranger.get_by_role("alert")).to_contain_text("cannot be a user's name")
    stranger.goto(f"{address}/login/callback?code=a&state=b")
    expect(stranger.get_by_role("alert")).to_contain_text("has not begun the login")
    ada.goto(f"{address}/tree")
    expect(ada.locator(".jp-DirListing-item", has_text="Untitled.ipynb")).to_be_visible()
    ada.goto(f"{address}/logout")
    assert ada.url == f"{address}/login" and ask(ada, "me")[0] == 401

    outside = set(re.findall(r'"[A-Z]+ (/(?!nbos|favicon)\S*)', Path("access.log").read_text()))
    assert not outside, outside
    for page in (ada, boss):
        page.close()
    for process in running:
        process.terminate()
        process.wait()


def hub(new_page):
    public, admin = f"http://127.0.0.1:{free_port()}", "the-token-of-the-hubs-admin"
    own = f"""
c.JupyterHub.bind_url = "{public}"
c.JupyterHub.hub_port = {free_port()}
c.ConfigurableHTTPProxy.api_url = "http://127.0.0.1:{free_port()}"
c.JupyterHub.authenticator_class = "dummy"
c.Authenticator.allow_all = True
c.JupyterHub.load_groups = {{"vision": {{"users": ["bob"]}}}}
c.JupyterHub.services.append({{"name": "test", "api_token": "{admin}"}})
c.JupyterHub.load_roles.append({{"name": "test", "services": ["test"], "scopes": ["admin:users"]}})
c.JupyterHub.load_roles.append({{"name": "user", "scopes": ["self", "read:hub"]}})
"""
    Path("jupyterhub_config.py").write_text(own + (DEPLOY / "jupyterhub_config.py").read_text())
    start("hub", "jupyterhub", env={**os.environ, "NBOS_ADDRESS": address})
    until("the Hub answers", lambda: http("GET", f"{public}/hub/api/", token=None)[0] == 200)
    serve(f'hub = "{public}/hub/api"\nclient_id = "service-nbos"')
    page = new_page()
    page.goto(f"{address}/lab")
    page.get_by_role("link", name="Log in with JupyterHub").click()
    page.get_by_label("Username").fill("bob")
    page.get_by_label("Password").fill("any")
    page.keyboard.press("Enter")
    works(page, "bob")

    channels = f"ws{address[4:]}/api/kernels/{ask(page, 'kernels')[1][0]['id']}/channels"
    page.evaluate("url => new Promise(open => { (window.kept = new WebSocket(url)).onopen = open; })", channels)
    assert http("DELETE", f"{public}/hub/api/users/bob", token=admin)[0] == 204
    until("the deleted user is refused", lambda: ask(page, "me")[0] == 401, 90)
    until("their connection is closed", lambda: page.evaluate("kept.readyState") == 3, 90)


with browser() as new_page:
    for scenario in (openid, hub):
        scenario(new_page)
        say(f"{scenario.__name__} works")
lines = [json.loads(line) for line in Path("h1/nodes/h1/audit.log").read_text().splitlines()]
assert {"ada", "bob"} <= {line["user"] for line in lines if line["action"] == "execute"}
assert not any(text in Path(log).read_text() for log in ("h1.log", "h1/nodes/h1/audit.log") for text in (SECRET, "nbos-login."))

"""JupyterHub as the login of nbos. Add this to the end of your own jupyterhub_config.py."""

import os
from pathlib import Path

c = get_config()  # type: ignore[name-defined]  # noqa: F821

# The address at which browsers reach nbos, with its `base_url`.
nbos = os.environ.get("NBOS_ADDRESS", "https://nbos.example.org")

c.JupyterHub.services.append(
    {
        "name": "nbos",
        # `[login] client_secret_file` has the same secret.
        "api_token": Path("nbos-client-secret").read_text().strip(),
        "oauth_redirect_uri": f"{nbos}/login/callback",
        "oauth_no_confirm": True,
        "oauth_client_allowed_scopes": ["read:users:groups!user"],
    }
)

# The Hub refuses a role that is defined twice. A list that was only appended to is a record of those changes.
roles = c.JupyterHub.load_roles
defined = roles if isinstance(roles, list) else roles.to_dict().get("extend", [])
user_role = next((role for role in defined if role["name"] == "user"), None)
if user_role is None:
    roles.append(user_role := {"name": "user"})
user_role["scopes"] = [*user_role.get("scopes", ["self"]), "access:services!service=nbos"]

"""JupyterHub as the login of nbos. Add this to your own jupyterhub_config.py."""

import os
from pathlib import Path

c = get_config()  # type: ignore[name-defined]  # noqa: F821

# The address at which browsers reach nbos, with its `base_url`.
nbos = os.environ.get("NBOS_ADDRESS", "https://nbos.example.org")

c.JupyterHub.services = [
    {
        "name": "nbos",
        # `[login] client_secret_file` has the same secret.
        "api_token": Path("nbos-client-secret").read_text().strip(),
        "oauth_redirect_uri": f"{nbos}/login/callback",
        "oauth_no_confirm": True,
        "oauth_client_allowed_scopes": ["read:users:groups!user"],
    }
]
c.JupyterHub.load_roles = [{"name": "user", "scopes": ["self", "access:services!service=nbos"]}]

"""A delta that may or may not have reached the log. The next one has all of it again, which is right in both cases."""

from __future__ import annotations

from nbos_kernel.internal.session import work
from nbos_kernel.internal.session.session import Session
from nbos_kernel.packages import parcel
from nbos_kernel.settings import imports
from nbos_kernel.wire.delta import Delta


def take_back(session: Session, delta: Delta) -> None:
    keys = [group["key"] for group in delta.groups]
    for key in keys:
        if key in session.groups.by_key:
            session.groups.by_key[key].unsent()
        elif key.startswith(imports.KEY_PREFIX):
            session.imports.unsent(key)
        elif key.startswith(parcel.KEY_PREFIX):
            session.packages.unsent(key)
        elif key == work.KEY:
            session.work.forget()
        else:
            session.ambient_seen.pop(key, None)
    session.history.unsent()
    session.places.forget()
    session.undeleted += delta.deleted
    # The cluster may drop the old chunks of these groups, or the new ones.
    session.chunks.hold([], [*keys, *(name for group in delta.groups for name in group["names"]), *delta.deleted])

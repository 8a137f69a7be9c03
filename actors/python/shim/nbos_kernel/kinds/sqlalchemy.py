"""SQLAlchemy: a mapped class is tied to the listeners and registries of its process, which its pickle hooks expect to find."""

from __future__ import annotations

from typing import Any

from nbos_kernel.objects.kind import Kind


class Mapping(Kind):
    types = ("sqlalchemy.orm.decl_api.registry", "sqlalchemy.orm.mapper.Mapper", "sqlalchemy.orm.instrumentation.ClassManager")

    def stays(self, part: Any) -> str | None:
        return "mapped classes belong to their process"

"""The figures that pyplot keeps. What is known of a figure is in ``matplotlib``."""

from __future__ import annotations

import copy
import sys
from typing import Any

from nbos_kernel.settings.places import PLACE_PREFIX, Scope
from nbos_kernel.settings.setting import Setting

# A figure that no variable holds is changed through pyplot.
_REACHED_BY = frozenset(
    "plt pyplot pylab gcf gca figure subplots subplot plot hist scatter bar imshow title xlabel ylabel savefig show close sns "
    "seaborn".split()
)
MEMBER = PLACE_PREFIX + "pyplot"


class Pyplot(Setting):
    """The open figures and which is the current one."""

    def members(self) -> dict[str, Any]:
        helpers = sys.modules.get("matplotlib._pylab_helpers")
        figures = getattr(getattr(helpers, "Gcf", None), "figs", None)
        if not figures:
            return {}
        return {MEMBER: tuple((number, manager.canvas.figure) for number, manager in figures.items())}

    def hot(self, member: str, scope: Scope) -> bool:
        return scope.reaches(_REACHED_BY)

    def owns(self, member: str) -> bool:
        return member == MEMBER

    def install(self, member: str, value: Any) -> None:
        from matplotlib import pyplot
        from matplotlib._pylab_helpers import Gcf

        self.remove(member)
        backend = pyplot._get_backend_mod()
        # The inline backend shows after the next cell what it takes for new. These figures were shown where they were made.
        waiting = vars(getattr(backend, "show", _managed))
        before: dict[str, Any] = {name: copy.copy(waiting[name]) for name in ("_to_draw", "_draw_called") if name in waiting}
        for number, figure in value:
            manager = _managed(backend, number, figure)
            if figure.get_label():
                manager.set_window_title(figure.get_label())
            Gcf._set_new_active_manager(manager)
        waiting.update(before)

    def remove(self, member: str) -> None:
        helpers = sys.modules.get("matplotlib._pylab_helpers")
        if helpers is not None:
            helpers.Gcf.figs.clear()


def _managed(backend: Any, number: int, figure: Any) -> Any:
    """The manager of a figure, with the canvas and as the object that came with the figure."""
    canvas = figure.canvas
    manager = backend.new_figure_manager_given_figure(number, figure)
    if type(canvas) is not type(manager.canvas):
        return manager
    known = canvas.manager
    manager.canvas = canvas
    figure.set_canvas(canvas)
    if type(known) is type(manager):
        vars(known).update(vars(manager))
        manager = known
    canvas.manager = manager
    return manager

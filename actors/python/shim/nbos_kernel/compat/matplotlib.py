"""matplotlib: the open figures, what a canvas has drawn, and its tables of colours, scales and projections."""

from __future__ import annotations

from nbos_kernel.compat.library import Library

LIBRARY = Library(
    "matplotlib",
    checked={
        "matplotlib.animation": "writers._registered",
        "matplotlib.cm": "_colormaps._builtin_cmaps _colormaps._cmaps",
        "matplotlib.colors": "_color_sequences._BUILTIN_COLOR_SEQUENCES _colors_full_map",
        "matplotlib.legend": "Legend._default_handler_map",
        "matplotlib.projections": "projection_registry._all_projection_types",
        "matplotlib.pyplot": "_backend_mod _get_backend_mod _pylab_helpers.Gcf._set_new_active_manager",
        "matplotlib.rcsetup": "_auto_backend_sentinel",
        "matplotlib.scale": "_scale_mapping",
    },
    unchecked="_cid_gen _lastKey _pickled_cids _points _renderer _scale_has_axis_parameter _signals _update_methods _viewLim",
    files="kinds/figures.py kinds/matplotlib.py settings/matplotlib_options.py",
)

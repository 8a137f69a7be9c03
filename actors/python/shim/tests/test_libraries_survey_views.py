"""Objects of Cython go on sharing the arrays of their typed views."""

import pytest
from beside import CRASH, MOVE, check_beside_plain

SERIES = "import numpy as np, statsmodels.api as sm, warnings; warnings.simplefilter('ignore'); y = np.sin(np.arange(40) ** 2).cumsum()"


@pytest.mark.parametrize(
    "model", ["SARIMAX(y, order=(1, 1, 1))", "UnobservedComponents(y, 'lltrend')", "VARMAX(np.c_[y, y[::-1] ** 2], order=(1, 0))"]
)
def test_a_state_space_model_takes_new_parameters(model):
    fit = "print(model.loglike(np.r_[model.start_params] * 0.9)); fit = model.fit(disp=False, maxiter=5); print(fit.params.round(5))"
    asked = "print(fit.get_smoothed_decomposition()[0].values[:2, :3].round(4), fit.cov_params_approx.round(4))"
    check_beside_plain([SERIES, f"model = sm.tsa.{model}", fit, CRASH, asked, fit, MOVE, asked, fit])


SOURCE = """
import numpy as np
cdef class Scale:
    cdef double[:] factors, offsets
    cdef double[::1, :] table
    cdef double[:] part
    def __init__(self, factors, offsets, part): self.factors, self.offsets, self.part = factors, offsets, part[::2]
    def __reduce__(self):
        arguments = np.array(self.factors), np.array(self.offsets), np.repeat(self.part, 2)
        return Scale, arguments, {'table': np.array(self.table, order='F')}
    def __setstate__(self, state): self.table = state['table']
    def look_up(self, table): self.table = table
    def __call__(self, x): return self.factors[0] * x + self.offsets[0], self.table[1, 0], list(self.part)
    def double(self): self.factors[0] *= 2
"""


@pytest.mark.heavy
def test_equal_arrays_in_private_views_stay_those_of_their_variables(tmp_path):
    (site := tmp_path / "site-packages").mkdir()
    (site / "scales.pyx").write_text(SOURCE)
    building = f"import sys\n!cd {site} && CFLAGS=-O0 {{sys.executable}} -m Cython.Build.Cythonize -3i scales.pyx >/dev/null 2>&1"
    making = (
        f"sys.path.append({str(site)!r}); import numpy as np, scales; a, b, table = np.ones(2), np.ones(2), np.ones((2, 2), order='F')\n"
        "scale = scales.Scale(a, b, np.arange(4.)); scale.look_up(table)"
    )
    asked = "print(scale(10), a, b)"
    check_beside_plain([building, making, CRASH, "a[0] = 3; table[1, 0] = 5", asked, MOVE, "scale.double()", CRASH, "b += 1", asked])

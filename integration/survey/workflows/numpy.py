import numpy as np
np.set_printoptions(precision=2, suppress=True)
np.seterr(divide="raise")
print(np.geterr())
generator = np.random.default_rng(8)
grid = generator.normal(size=(4, 3))
column = grid[:, 1]
column *= 10
print(grid, generator.integers(1000))
positive = np.ma.masked_less(grid, 0, copy=False)
np.ma.masked_print_option.set_display("?")
print(positive)
curve = np.polynomial.Polynomial.fit(range(4), column, 2)
np.polynomial.set_default_printstyle("ascii")
print(curve)

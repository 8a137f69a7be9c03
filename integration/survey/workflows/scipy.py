import numpy as np
from scipy import integrate, interpolate, optimize, sparse, spatial, special, stats
special.seterr(singular="raise")
print(special.geterr())
law = stats.gamma(3)
law.random_state = 6
print(law.rvs(2))
points = stats.qmc.Halton(2, seed=1)
tree = spatial.KDTree(points.random(8))
print(tree.query(points.random(1)))
curve = interpolate.CubicSpline(range(5), [4, 1, 0, 2, 5])
lowest = optimize.minimize_scalar(curve, bounds=(0, 4))
solver = integrate.RK45(lambda t, y: -y, 0, [1.0], 5)
print(solver.step(), solver.y, lowest.x)
matrix = sparse.csr_array(np.eye(3))
entries = matrix.data
entries *= 4
print(matrix.sum())

import mpmath
from mpmath import iv, mp
mp.dps = 40
print(mpmath.sqrt(7))
mp.pretty = True
root = mpmath.findroot(lambda it: it**3 - it - 5, 2)
print([root])
table = mpmath.matrix([[root, 1], [2, mpmath.pi]])
table[0, 1] = mpmath.mpf(1) / 7
print(table**-1)
iv.dps = 8
span = iv.mpf([1, 2]) / 7
print(iv.exp(span))

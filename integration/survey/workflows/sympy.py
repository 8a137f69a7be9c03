import sympy as sp
sp.init_printing(use_latex=False)
t = sp.Symbol("t", positive=True)
product = sp.factor(3 * t + 6)
print(product, product.subs(t, 2))
height = sp.Function("height")
solution = sp.dsolve(height(t).diff(t) - product)
[solution, sp.sqrt(t) / 2]
[solution, sp.sqrt(t) / 3]
first = sp.Dummy("u")
second = sp.Dummy("u")
print(first == second)
free = sp.Symbol("free")
sp.assumptions.global_assumptions.add(sp.Q.even(free))
print(sp.ask(sp.Q.odd(free + 1)))
numeric = sp.lambdify(t, product, "math")
print(numeric(0.5))

import toolz
from toolz import curried
asked = []
@toolz.memoize
def price(item):
    asked.append(item)
    return len(item)
@toolz.curry
def taxed(rate, amount):
    return amount * (1 + rate)
bill = toolz.compose_left(curried.map(price), sum, taxed(0.5))
print(bill(["tea", "rice", "tea"]), asked)
pairs = toolz.sliding_window(2, range(6))
print(next(pairs), toolz.groupby(price, asked))

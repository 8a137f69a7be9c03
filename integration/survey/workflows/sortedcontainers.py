from sortedcontainers import SortedDict, SortedList, SortedSet
bids = SortedDict(lambda price: -price, {10: 4, 12: 1})
prices = bids.keys()
bids[11] = 7
print(prices[:2], bids.popitem(0))
words = SortedList(["pear", "fig"], key=len)
add = words.add
add("plum")
print(list(words), words.bisect_key_left(4))
days = SortedSet([5, 1])
days |= {3}
print(days, list(days.irange(2, 9)))

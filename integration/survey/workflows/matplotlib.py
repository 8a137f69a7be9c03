import zlib
import matplotlib as mpl
import matplotlib.pyplot as plt
plt.style.use("bmh")
mpl.rcParams["lines.linewidth"] = 4
mpl.colormaps.register(mpl.colors.ListedColormap(["teal", "gold"], name="flag2"))
print(mpl.colormaps["flag2"](1), mpl.rcParams["axes.facecolor"])
figure, (left, right) = plt.subplots(1, 2, sharex=True, figsize=(3, 1))
(line,) = left.plot([3, 1, 2], label="depth")
picture = right.imshow([[0, 1], [2, 3]], cmap="flag2")
line.set_ydata([1, 2, 3])
left.set_xlim(-1, 5)
figure.savefig("figure.raw")
print(right.get_xlim(), line.get_linewidth(), zlib.crc32(open("figure.raw", "rb").read()))

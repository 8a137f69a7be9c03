"""People turn a figure into an array, for a video or a log of images."""

from beside import CRASH, MOVE, check_beside_plain

FIGURE = """import gc, numpy as np
from matplotlib.figure import Figure
from matplotlib.backends.backend_agg import FigureCanvasAgg
def drawn(dpi):
    canvas = FigureCanvasAgg(Figure((3, 2), dpi)); canvas.figure.add_subplot().plot([1, dpi]); canvas.draw()
    return canvas"""


def test_the_array_goes_on_showing_its_canvas():
    making = "canvas = drawn(150); a = np.asarray(canvas.buffer_rgba())[..., :3]; renderer = canvas.get_renderer()"
    drawing = "print(a.sum()); canvas.figure.gca().plot([9, a.sum() % 99], lw=5); canvas.draw(); a.sum(), renderer is canvas.get_renderer()"
    check_beside_plain([FIGURE, making, MOVE, drawing, CRASH, drawing])


def test_arrays_outlive_their_figures():
    making = "frames = [np.frombuffer(drawn(it).buffer_rgba(), 'u1') for it in (20, 90)]; gc.collect();"
    check_beside_plain([FIGURE, making, CRASH, "frames[0][0] = 1", MOVE, "[(it.shape, it.sum()) for it in frames]"])

import einops
import numpy as np
frames = np.arange(48.0).reshape(2, 4, 6)
columns = einops.rearrange(frames, "t y x -> x t y")
columns[0] = -1
print(einops.reduce(frames, "t (y 2) x -> y x", "min"))
packed, shapes = einops.pack([frames, frames[:, 0]], "t * x")
whole, edge = einops.unpack(packed, shapes, "t * x")
edge += 100
print(packed.sum(), einops.parse_shape(whole, "t y x"))

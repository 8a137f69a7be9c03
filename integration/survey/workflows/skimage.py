import numpy as np
from skimage import draw, filters, measure, transform, util
image = np.zeros((24, 24))
image[draw.disk((7, 7), 4)] = 1
tiles = util.view_as_blocks(image, (6, 6))
tiles[2, 3] = 0.8
smooth = filters.gaussian(util.random_noise(image, rng=1))
regions = measure.regionprops(measure.label(smooth > filters.threshold_otsu(smooth)), image)
print([(it.area, it.centroid, it.intensity_max) for it in regions])
shift = transform.EuclideanTransform(translation=(2, 1))
shift.params[0, 2] = 5
print(transform.warp(image, shift.inverse).sum())

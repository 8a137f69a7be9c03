import shapely
from shapely import affinity
lake = shapely.Point(2, 2).buffer(1.5, quad_segs=2)
shapely.prepare(lake)
print(shapely.is_prepared(lake), lake.contains(shapely.Point(2, 3)))
plots = [affinity.translate(shapely.box(0, 0, 1, 2), it) for it in range(5)]
index = shapely.STRtree(plots)
owners = {plot: number for number, plot in enumerate(plots)}
print([owners[it] for it in index.geometries[index.query(lake, "intersects")]])
coarse = shapely.set_precision(lake, 0.5)
print(shapely.get_precision(coarse), coarse.intersection(plots[1]))

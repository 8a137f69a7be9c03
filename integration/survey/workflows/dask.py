import dask
import dask.array as da
import dask.bag
settings = dask.config.set({"scheduler": "synchronous", "array.chunk-size": "1KiB"})
print(dask.config.get("scheduler"), da.ones(300).chunks)
generator = da.random.default_rng(3)
field = generator.normal(size=(8, 8), chunks=4)
centred = (field - field.mean(0)).persist()
@dask.delayed
def spread(values):
    return values.max() - values.min()
task = spread(centred)
lengths = dask.bag.from_sequence(["oak", "elm", "birch"], npartitions=2).map(len).frequencies()
print(task.compute(), sorted(lengths.compute()), generator.random(2).compute())

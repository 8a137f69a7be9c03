import h5py
import numpy as np
h5py.get_config().track_order = True
print(h5py.get_config().track_order)
with h5py.File("probe.h5", "w") as store:
    store["z"] = np.arange(5)
    store.create_dataset("a", (2,), "f4", maxshape=(None,))
store = h5py.File("probe.h5", "a")
growing = store["a"]
growing.resize((4,))
growing[2:] = 1.5
print(list(store), growing[:])
store.close()
with h5py.File("probe.h5") as again:
    values = again["a"][:]
print(values)

import numpy as np
import xarray as xr
options = xr.set_options(display_width=50, arithmetic_join="outer")
@xr.register_dataarray_accessor("heat")
class Heat:
    def __init__(self, array):
        self.kelvin = array + 273
weather = xr.Dataset({"air": (("day", "site"), np.arange(8.0).reshape(4, 2))}, {"day": [1, 2, 3, 4], "site": ["n", "s"]})
north = weather.air.sel(site="n")
north[0] = -5
print(weather.air.heat.kelvin, north[:2] + north[1:])
window = weather.rolling(day=2)
halves = weather.groupby(weather.day > 2)
print(window.mean(), halves.max())

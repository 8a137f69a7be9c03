from astropy import units
from astropy.coordinates import SkyCoord
from astropy.modeling import fitting, models
from astropy.table import QTable, conf
hop = units.def_unit("hop", 2.5 * units.pc)
enabled = units.add_enabled_units([hop])
print(units.Quantity("4 hop").to("pc"))
stars = QTable({"name": ["c", "a", "b"], "distance": [3.0, 1.0, 2.0] * hop})
stars.add_index("name")
row = stars[0]
row["distance"] = 5 * hop
conf.auto_colname = "field{0}"
print(stars.loc["c"], QTable([[1]]).colnames)
place = SkyCoord(33 * units.deg, -12 * units.deg)
fitter = fitting.LinearLSQFitter()
line = fitter(models.Linear1D(), [0, 1, 2], stars["distance"].value)
print(place.galactic, line, fitter.fit_info["rank"])

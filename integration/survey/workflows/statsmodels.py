import numpy as np
import pandas as pd
import statsmodels.api as sm
crops = pd.DataFrame({"water": np.arange(1.0, 21), "soil": list("ab") * 10})
crops["mass"] = np.sqrt(crops.water) + np.random.default_rng(4).normal(0, 0.1, 20)
model = sm.formula.ols("mass ~ np.log(water) + C(soil)", crops)
fit = model.fit(cov_type="HC1")
print(fit.summary().tables[1], fit.predict(crops[:2]), fit.model is model)
series = sm.tsa.ARIMA(crops.mass.to_numpy(), order=(1, 1, 0)).fit()
series = series.append([4.6])
print(series.forecast(2).round(5))

import pandas as pd
pd.options.display.float_format = "{:.1f}".format
@pd.api.extensions.register_series_accessor("money")
class Money:
    def __init__(self, series):
        self.cents = series * 100
sales = pd.DataFrame({"shop": pd.Categorical(list("xyxy")), "price": [1.25, None, 3.5, 4.0]}, pd.date_range("2022-05-01", periods=4))
print(sales.price.money.cents)
sales.attrs["unit"] = "euro"
sales.fillna({"price": 2.0}, inplace=True)
shops = sales.groupby("shop", observed=True)
window = sales.price.rolling("2D")
print(shops.sum(), window.mean(), sales.attrs)
styled = sales.style.format(precision=3)
print(styled.to_string())

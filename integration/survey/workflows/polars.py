import polars as pl
pl.Config.set_tbl_rows(3)
pl.Config.set_float_precision(1)
trips = pl.DataFrame({"line": list("abcab"), "km": [1.25, 2.5, 3.75, 4.0, 5.5]}, schema_overrides={"line": pl.Categorical})
print(trips)
@pl.api.register_expr_namespace("length")
class Length:
    def __init__(self, column):
        self.metres = column * 1000
print(trips.select(pl.col("km").length.metres))
plan = trips.lazy().group_by("line", maintain_order=True).agg(pl.col("km").sum())
trips[0, "km"] = 9.0
print(plan.collect(), trips.sql("select max(km) from self"))

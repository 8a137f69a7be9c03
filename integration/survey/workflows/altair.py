import altair as alt
import pandas as pd
rain = pd.DataFrame({"day": [1, 2, 3, 4], "mm": [0.5, 7.0, 2.5, 0.0], "town": list("abab")})
alt.theme.enable("dark")
print(alt.theme.active)
@alt.theme.register("narrow", enable=True)
def narrow():
    return {"config": {"view": {"continuousWidth": 120}}}
print(alt.theme.active, alt.theme.get()())
alt.data_transformers.disable_max_rows()
print(alt.data_transformers.options)
brush = alt.selection_interval()
base = alt.Chart(rain).encode(x="day", y="mm")
dots = base.mark_point().add_params(brush)
both = dots | base.mark_bar().transform_filter(brush)
print(both.to_dict(validate=False))

import plotly.express as px
import plotly.graph_objects as go
import plotly.io as pio
pio.templates["house"] = go.layout.Template(layout={"font": {"size": 9}})
pio.templates.default = "house"
px.defaults.height = 210
print(px.bar(x=[1], y=[2]).layout)
figure = go.Figure(go.Scatter(y=[4, 2, 5]))
trace = figure.data[0]
trace.name = "tide"
figure.layout.title.text = "Harbour"
print(figure.to_json())

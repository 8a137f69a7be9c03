import jinja2
sources = {"frame": "[{% block body %}{% endblock %}]"}
site = jinja2.Environment(loader=jinja2.DictLoader(sources), autoescape=True)
site.filters["twice"] = lambda text: text * 2
site.globals["owner"] = "A & B"
sources["page"] = "{% extends 'frame' %}{% block body %}{{ word | twice }} {{ owner }}{% endblock %}"
page = site.get_template("page")
print(page.render(word="<"))
site.globals["owner"] = "C"
site.add_extension("jinja2.ext.do")
print(page.render(word="x"), site.from_string("{% do seen.append(1) %}{{ seen }}").render(seen=[]))

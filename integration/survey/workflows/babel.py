import datetime
import io
from babel import Locale, support
from babel.messages import Catalog, mofile
german = Locale.parse("de_AT")
formats = support.Format(german)
print(formats.decimal(98765.4), formats.date(datetime.date(2020, 1, 9), "long"), german.plural_form(1))
catalog = Catalog(locale=german)
door = catalog.add("door")
door.string = "Tür"
print(catalog["door"].string)
compiled = io.BytesIO()
mofile.write_mo(compiled, catalog)
texts = support.Translations(io.BytesIO(compiled.getvalue()))
label = support.LazyProxy(texts.gettext, "door")
print(label, texts.ngettext("key", "keys", 2))

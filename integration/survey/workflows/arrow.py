import arrow
start = arrow.get("2021-03-27 22:30", "YYYY-MM-DD HH:mm", tzinfo="Europe/Oslo")
end = start.shift(days=2)
print(end - start, end.utcoffset(), end.to("UTC"))
shifts = list(arrow.Arrow.span_range("day", start, end))
class Sailor(arrow.locales.EnglishLocale):
    names = ["en-sea"]
    past = "{0} astern"
print(start.humanize(end, locale="en-sea"))
class Stamp(arrow.Arrow):
    def is_weekend(self):
        return self.weekday() > 4
stamps = arrow.ArrowFactory(Stamp)
print([stamps.get(first).is_weekend() for first, _ in shifts])

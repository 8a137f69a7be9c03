import spacy
from spacy.matcher import Matcher
from spacy.tokens import Doc
Doc.set_extension("numbers", default=0)
@spacy.Language.component("count_numbers")
def count_numbers(doc):
    doc._.numbers = sum(it.is_digit for it in doc)
    return doc
nlp = spacy.blank("xx")
nlp.add_pipe("count_numbers")
doc = nlp("Take 2 eggs and 3 leeks")
print(doc._.numbers, nlp("just 1")._.numbers)
matcher = Matcher(nlp.vocab)
matcher.add("amount", [[{"IS_DIGIT": True}, {}]])
doc.ents = matcher(doc, as_spans=True)
print([(it.text, it.label_) for it in doc.ents], doc.vocab is nlp.vocab)

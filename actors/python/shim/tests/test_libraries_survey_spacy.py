"""The documents, tokens and vocabularies of spaCy move, and a change among many documents costs little."""

from __future__ import annotations

import pytest
from beside import CRASH, MOVE, check_beside_plain
from moving import moving
from replica import Store

pytestmark = pytest.mark.heavy
pytest.importorskip("spacy")

BEGIN = """
import numpy as np, spacy
from spacy.tokens import Doc, Span
nlp = spacy.blank('en'); nlp.add_pipe('sentencizer'); nlp.add_pipe('entity_ruler').add_patterns([{'label': 'ORG', 'pattern': 'Apple'}])
doc = nlp('Apple is big. It sells phones in New York.')
def show(doc):
    words = [(t.text_with_ws, t.norm_, t.lemma_, t.pos_, t.tag_, t.morph, t.dep_, t.is_sent_start, t.ent_iob_, t.ent_kb_id_) for t in doc]
    return words, [(t.head.i, list(t.children), t.left_edge) for t in doc], doc.ents, doc.cats, doc.has_unknown_spaces
"""
TREE = "words=list('abc'), heads=[1, 1, 1], deps=['x', 'ROOT', 'y'], pos=['X', 'VERB', 'X'], morphs=['Case=Nom', '', 'A=b|C=d']"
# Each case has a cell for the first process, a change for the second, and an expression for all.
CASES = {
    "loops": (
        "for token in doc: pass\nfor ent in doc.ents: pass\nsents = list(doc.sents); seen = {token: 1}",
        "token.lemma_ = 'dot'; ent.label_ = 'FRUIT'; sents[0][1].tag_ = 'V'",
        "show(doc), token.doc is ent.doc is doc, ent.label_, sents, sents[1].start_char, seen[doc[-1]]",
    ),
    "annotations": (
        f"it = [Doc(nlp.vocab, {TREE}), Doc(nlp.vocab), nlp('x y z')]; it[2][0].head = it[2][2]; morph = it[0][2].morph",
        "doc[1].dep_ = 'alone'; it[0][0].set_morph('Case=Acc'); it[0].cats['a'] = 0.5",
        "list(map(show, [doc, *it])), morph, morph.get('C'), list(it[0].noun_chunks)",
    ),
    "lexemes": (
        "nlp.vocab['phones'].is_stop = True; word = nlp.vocab['big']; word.norm_ = 'large'; O = nlp.vocab.add_flag(lambda it: 'o' in it)",
        "word.is_stop = True; word.shape_ = 'own'",
        "len(nlp.vocab), 'York' in nlp.vocab, [(t.is_stop, t.norm_, t.shape_, t.check_flag(O)) for t in nlp('big phones or none')]",
    ),
    "stop words": ("nlp.Defaults.stop_words.add('first')", "nlp.Defaults.stop_words.add('later')", "[t.is_stop for t in nlp('later one')]"),
    "extensions": (
        "Doc.set_extension('best', default=None); notes = []; doc._.best = doc[2:3]; doc.user_data['notes'] = notes\n"
        "doc.user_hooks['vector'] = lambda _: len(notes)",
        "notes.append(1)",
        "doc._.best.doc is doc, doc._.best, doc.user_data['notes'], doc.vector",
    ),
    "groups": (
        "doc.spans['a'] = [Span(doc, 0, 2, 'X', kb_id='Q1', span_id='own')]; group = doc.spans['a']; group.attrs['scores'] = [1]",
        "group.append(doc[3:5]); doc.spans['b'] = [doc[:1]]",
        "[(k, g.attrs, [(s, s.label_, s.kb_id_, s.id_) for s in g]) for k, g in doc.spans.items()], group is doc.spans['a']",
    ),
    "vectors": (
        "nlp.vocab.set_vector('Apple', np.ones(3, 'f')); data = nlp.vocab.vectors.data",
        "nlp.vocab.set_vector('big', np.arange(3, dtype='f')); data[0, 0] = 7; rows = nlp.vocab.vectors.key2row; rows[doc[1].orth] = 0",
        "[t.vector for t in doc[:4]], nlp.vocab.vectors.strings is nlp.vocab.strings, nlp.vocab.vectors.n_keys, nlp.vocab.vectors.is_full",
    ),
    "merged": (
        "cut = nlp(doc.text)\nwith cut.retokenize() as merger: merger.merge(cut[8:10])",
        "with cut.retokenize() as merger: merger.merge(cut[:2], {'LEMMA': 'x'})",
        "[(t.text_with_ws, t.lemma_, t.idx) for t in cut]",
    ),
    "trained": (
        "from spacy.training import Example; spacy.util.fix_random_seed(0); own = spacy.blank('en'); own.add_pipe('tok2vec')\n"
        "own.add_pipe('ner'); examples = [Example.from_dict(own.make_doc('Apple x'), {'entities': [(0, 5, 'ORG')]})]\n"
        "optimizer = own.initialize(lambda: examples); tagged = list(own.pipe(['Apple y', 'z']))",
        "own.update(examples, sgd=optimizer); tagged.append(own('Apple z'))",
        "[(it.ents, it.tensor[0, :3].round(2)) for it in tagged], examples[0].reference.ents",
    ),
}
MANY = (
    "docs = list(nlp.pipe(f'Apple w{i}.' for i in range(3000))); words = [it[1] for it in docs]; ents = [it.ents[0] for it in docs]\n"
    "docs[5].user_data['own'] = docs[5][:2]; docs[6].spans['a'] = [docs[6][1:]]",
    "words[7].lemma_ = 'seven'; ents[8].label_ = 'X'; docs[9].cats['a'] = 1; docs.append(nlp('new words'))",
    "list(map(show, docs[7:10] + docs[-1:])), ents[8].label_, words[7].doc is ents[7].doc, docs[5].user_data, docs[6].spans",
)


@pytest.mark.parametrize("more", [(), (MANY,)], ids=["few", "many"])
def test_they_are_right_after_a_move_and_a_crash(more):
    """The cases share a session, because each process takes many seconds for the import."""
    first, changes, shown = zip(*CASES.values(), *more)
    check_beside_plain([BEGIN, *first, MOVE, *changes, CRASH, *shown, MOVE, *shown])


def test_a_change_among_many_documents_sends_few_of_them():
    with moving() as session:
        session.run(BEGIN)
        sizes = []
        for cell in "docs = list(nlp.pipe(f'w{i} ' * 30 for i in range(5000)))", "docs[77][1].tag_ = 'X'":
            result = session.attempt(cell)
            sizes.append(sum(len(Store.chunks[it]) for it in result.chunks) + len(result.body))
        assert sizes[1] < sizes[0] / 8


def test_a_document_of_an_ended_memory_zone_costs_no_other_variable():
    with moving() as session:
        session.run(BEGIN, "with nlp.memory_zone():\n  for left in nlp.pipe(['unheard words']): pass")
        session.crash()
        assert session.run("doc.ents, nlp('Apple').ents") == "((Apple,), (Apple,))"

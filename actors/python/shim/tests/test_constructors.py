"""A copy has the class and the value of its original, whatever the constructor of its library answers."""

import pytest
from beside import CRASH, MOVE, check_beside_plain, with_library
from moving import moving

LIBRARY = """
import functools, threading

class Term:
    __slots__ = ("args", "facts", "_hash", "__dict__")
    default_facts = {}
    def __new__(cls, *args):
        made = object.__new__(cls)
        made.args, made.facts = args, cls.default_facts
        made._hash = None
        return made
    def __getnewargs__(self): return self.args
    def __getstate__(self): return None
    def __eq__(self, other): return type(self) is type(other) and self.args == other.args
    def __hash__(self): return hash(self.args)
    def __repr__(self): return f"{type(self).__name__}{self.args}"
class Number(Term):
    @functools.cache
    def __new__(cls, value): return Term.__new__(cls, value)
class Ratio(Term):
    def __new__(cls, a, b, evaluate=True): return Number(a // b) if evaluate and a % b == 0 else Term.__new__(cls, a, b)
class Endless(Term):
    def __new__(cls, a, evaluate=True): return threading.Event().wait() if evaluate else Term.__new__(cls, a)
class Text(Term):
    def __new__(cls, *texts):
        made = Term.__new__(cls)
        (made.text,) = texts
        return made

_channels = {}
class Channel:
    def __new__(cls, name, is_shared=True):
        made = object.__new__(cls)
        made.name, made.level = name, 0
        return _channels.setdefault(name, made) if is_shared else made
    def __getnewargs__(self): return (self.name,)

class Font:
    def __init__(self, name): self.name, self._lock = name, threading.Lock()
    def __reduce__(self): return font, (self.name,)
@functools.cache
def font(name): return Font(name)

class Template:
    def __new__(cls, source):
        made = object.__new__(cls)
        made.words = source.split()
        return made

locales = {}
class Locale:
    def __init_subclass__(cls):
        assert locales.setdefault(cls.names[0], cls) is cls
class English(Locale): names = ["en"]

def refuse(): raise OSError("not here")
class Unloadable:
    def __reduce__(self): return refuse, ()
"""

# A cell, and a condition that holds after it.
CASES = {
    "another class": (
        "ratio = lib.Ratio(6, 3, evaluate=False); ratio.note = 'mine'",
        "repr(ratio) == 'Ratio(6, 3)' and ratio.note == 'mine' and lib.Number(2).args == (2,) and not vars(lib.Number(2))",
    ),
    "no evaluation": ("endless = lib.Endless(lib.Number(1), evaluate=False)", "endless.args[0] is lib.Number(1)"),
    "shared default": ("term = lib.Term(lib.Number(1))", "term.facts is lib.Term.default_facts"),
    "failing constructor": ("text = lib.Text('foo')", "text.text == 'foo'"),
    "no hook": ("template = lib.Template('a b')", "template.words == ['a', 'b']"),
    "registered class": ("class Scots(lib.English): names = ['sco']", "lib.locales == {'en': lib.English, 'sco': Scots}"),
    "cycle": ("loop = lib.Ratio(4, 2, False); loop.table = {loop: 1}", "loop.table[loop] == 1"),
    "held by the library": ("shared = lib.Channel('a'); shared.level = 3", "shared is lib.Channel('a') and shared.level == 3"),
    "beside the cache": ("own = lib.Channel('b', False); own.level = 4", "(own.level, lib.Channel('b').level) == (4, 0)"),
    "beside a factory": ("bold = lib.Font('f'); bold.marks = [1]", "bold.marks == [1] and not hasattr(lib.font('f'), 'marks')"),
}


@pytest.fixture
def session(tmp_path):
    site = tmp_path / "site-packages"
    site.mkdir()
    (site / "terms.py").write_text(LIBRARY)
    with moving() as made:
        made.run(f"import sys; sys.path.append({str(site)!r})", "import terms as lib")
        yield made


def test_copies_are_right_and_caches_are_left_alone(session):
    session.run(*(cell for cell, _ in CASES.values()))
    for change in (session.crash, session.move):
        change()
        assert [name for name, (_, check) in CASES.items() if session.run(check) != "True"] == []
    assert session.notices == []


def test_a_placeholder_names_its_own_variable(session):
    session.run("first = []; second = [first, lib.Unloadable()]; third = [first, lib.Unloadable()]")
    session.crash()
    for name in ("second", "third"):
        assert f"variable '{name}'" in session.attempt(f"{name}[1].size").evalue


@pytest.mark.heavy
def test_a_constructor_may_refuse_a_call_that_its_signature_allows(tmp_path):
    source = """
class Key:
    def __new__(cls, *parts): return parts[0] if isinstance(parts[0], Key) else super().__new__(cls)
    def __init__(self, *parts): self.parts = parts
"""
    check_beside_plain([with_library(tmp_path, source), "key = lib.Key(1, 2)", CRASH, "key.parts", MOVE, "key.parts"])


def test_a_constructor_without_arguments_may_choose_another_class(tmp_path):
    source = """
class Normal:
    def __new__(cls, mean=None): return super().__new__(Standard if mean is None else cls)
    def __init__(self, mean=None): self.given = mean
    def mean(self): return self.given
class Standard(Normal):
    def mean(self): return 0
"""
    making = "class Own(lib.Normal): pass\nfew = [lib.Normal(3), lib.Normal(), Own(4)]; many = [lib.Normal(n) for n in range(2000)]"
    check_beside_plain([with_library(tmp_path, source), making, CRASH, "[(type(it), it.mean()) for it in few + many[-1:]]"])

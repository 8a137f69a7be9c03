"""Values of the survey's libraries are the same after a crash and after a hand-over."""

import pytest
from beside import CRASH, MOVE, check_beside_plain, complaints
from moving import moving
from test_cliffs import FACTS

pytestmark = pytest.mark.heavy

EXPRESSIONS = """
sp.factor(2*x + 2)
sp.Add(x, x, evaluate=False)
sp.Pow(2, 3, evaluate=False)
sp.sin(0, evaluate=False)
sp.Eq(x, x, evaluate=False)
sp.Derivative(sp.Function('f')(x), x, 2)
sp.Integral(sp.exp(-x**2), (x, -sp.oo, sp.oo))
sp.Matrix([[sp.factor(2*x + 2), sp.Rational(1, 2)]])
sp.ImmutableMatrix([[x, 1]])
sp.Poly(x**2 - 1, x, modulus=5)
sp.Float('0.1', 40) * sp.pi * sp.I
sp.Union(sp.Interval(0, 2), sp.Interval(1, 3), evaluate=False)
sp.Piecewise((x, x > 0), (0, True))
sp.FiniteSet(1, x)
sp.CRootOf(x**5 + x + 3, 0)
sp.Point(1, 2)
sp.MatrixSymbol('A', 2, 2).T
sp.Q.positive(x)
ast.String('foo')
ast.Variable(x, type=ast.float32)
""".strip().splitlines()


def test_expressions_of_sympy_keep_their_classes_and_values():
    with moving(NBOS_CHECK="on") as session:
        session.run("import sympy as sp; from sympy.codegen import ast; x = sp.Symbol('x')")
        session.run("\n".join(f"e{number} = {it}" for number, it in enumerate(EXPRESSIONS)))
        session.run("base = sp.IndexedBase('B', positive=True); ones = sp.S.One, sp.S.Reals; p = sp.Dummy(positive=True); up = p + 1")
        for change in (session.crash, session.move):
            change()
            for number, it in enumerate(EXPRESSIONS):
                assert session.run(f"e{number} == {it} and sp.srepr(e{number}) == sp.srepr({it})") == "True", it
            assert session.run("print(e0.subs(x, 3), (2*x).subs(x, 5), {e0: 1}[sp.factor(2*x + 2)], up - p)") == "8 10 1 1"
            assert session.run("base.is_positive, up.is_positive, e1.is_positive") == "(True, True, None)"
            assert session.run("ones[0] is sp.S.One and ones[1] is sp.S.Reals and x is sp.Symbol('x')") == "True"
        assert complaints(session) == []


def test_a_file_of_h5py_is_closed_by_del():
    with moving(NBOS_CHECK="on") as session:
        session.run("import h5py; h5py.File('a.h5', 'w').close()")
        for change in (session.move, session.crash):
            change()
            session.run("f = h5py.File('a.h5')", "del f\nh5py.File('a.h5', 'w').close()")


MODEL = """
from onnx import helper
from google.protobuf.struct_pb2 import Struct
m = helper.make_model(helper.make_graph([helper.make_node('Relu', ['x'], [f'y{n}']) for n in range(3)], 'g', [], []))
table = Struct(); table['a'] = {'b': 1}
"""
PARTS = """
node, by_name, inputs = m.graph.node[0], {it.output[0]: it for it in m.graph.node}, m.graph.node[1].input
unset, inner, apart = m.graph.input.add().type.tensor_type, table['a'], m.graph.node.pop()
"""


@pytest.mark.parametrize("change", ["move", "crash"])
def test_parts_of_a_message_stay_parts(change):
    with moving(NBOS_CHECK="on") as session:
        session.run(MODEL, PARTS)
        getattr(session, change)()
        session.run("node.op_type = 'Abs'; by_name['y1'].op_type = 'Neg'; inputs.append('z'); unset.elem_type = 7; inner['b'] = 2")
        getattr(session, change)()
        assert session.run("[(it.op_type, *it.input) for it in m.graph.node]") == "[('Abs', 'x'), ('Neg', 'x', 'z')]"
        assert session.run("m.graph.input[0].type.tensor_type.elem_type, table['a']['b'], apart is by_name['y2']") == "(7, 2.0, True)"
        assert complaints(session) == []


def test_a_molecule_keeps_its_properties_and_coordinates():
    making = "from rdkit.Chem import AllChem as C; m = C.AddHs(C.MolFromSmiles('CCO')); C.EmbedMolecule(m, randomSeed=1)"
    naming = "m.SetProp('_Name', 'ethanol'); m.GetAtomWithIdx(0).SetIntProp('k', 3)"
    asking = "m.GetProp('_Name'), m.GetAtomWithIdx(0).GetIntProp('k'), m.GetConformer().GetPositions().tolist()"
    check_beside_plain([making, MOVE, naming, CRASH, asking, MOVE, asking])


@pytest.mark.parametrize("base", ["Base = orm.declarative_base()", "class Base(orm.DeclarativeBase): pass"])
def test_mapped_classes_work_at_their_home_while_other_cells_run_elsewhere(base):
    with moving(NBOS_CHECK="on") as session:
        for cell in (
            f"import sqlalchemy as sa; from sqlalchemy import orm\n{base}\nengine = sa.create_engine('sqlite://')",
            "class User(Base):\n    __tablename__ = 'u'\n    id = sa.Column(sa.Integer, primary_key=True)",
            "Base.metadata.create_all(engine); db, user = orm.Session(engine), User()",
            "db.add(user)",
        ):
            session.run(cell)
            session.move()
            assert session.run("print(1)") == "1" and session.touches("Base")
            session.move()
        assert session.run("db.commit(); db.query(User).one() is user, user.id") == "(True, 1)"


def test_thousands_of_geometries_and_models_of_pydantic_keep_all_their_state():
    made = """
import attrs, pydantic, shapely, numpy as np
shapes = [shapely.LinearRing([(0, 0), (0, 1), (1, 1)]), shapely.Polygon(), shapely.set_precision(shapely.Point(1, 2, 3), 0.5)]
shapes += [shapely.set_srid(shapely.box(0, 0, 1, 1), 4326), *shapely.points(np.arange(4000).reshape(-1, 2))]
class Doc(pydantic.BaseModel, extra='allow'):
    n: int
    tags: list = []
    _seen: list = pydantic.PrivateAttr(default_factory=list)
@attrs.frozen
class Pair:
    doc: Doc
docs = [Pair(Doc(n=i, more=i)) for i in range(2000)]
"""
    changed = "shapely.prepare(shapes[4]); doc = docs[7].doc; doc.tags = [1]; doc._seen.append(2)"
    asked = """print(shapes[:6], *(ask(shapes[:6]) for ask in (shapely.get_precision, shapely.is_prepared, shapely.get_srid)))
print(doc is docs[7].doc, [(it.doc.model_dump(exclude_unset=True), it.doc._seen, it) for it in docs[6:8]])"""
    check_beside_plain([made, changed, MOVE, asked, CRASH, asked])


def test_a_frame_of_geometries_keeps_their_precision_and_their_identity():
    made = """
import geopandas, shapely
points = geopandas.GeoSeries.from_xy(range(3000), range(3000), crs=3857).set_precision(1)
frame = geopandas.GeoDataFrame({'n': range(3000)}, geometry=points)
few, first = frame[:3].buffer(2).set_precision(0.5).to_frame('geometry'), points[0]
"""
    asked = """print(frame.head(), frame.crs, frame.get_precision().sum(), few.get_precision(), frame.has_sindex, few.sjoin(frame).n)
print(first is frame.geometry[0], shapely.is_prepared(frame.geometry).sum())"""
    changed = "frame.loc[1, 'geometry'] = shapely.box(0, 0, 1, 1)", "shapely.prepare(frame.geometry[2000]);"
    check_beside_plain([made, MOVE, asked, *changed, CRASH, asked])


def test_a_seal_hides_no_new_geometry_at_an_old_address_and_no_index():
    made = "import shapely; x = [*shapely.points(range(3000), 0), [bytearray(1) for _ in range(3000)]]"
    asked = "print(x[:9], shapely.is_prepared(x[:9]))"
    replaced = "for n in range(9): x[n] = None; x[n] = shapely.Point(n, 5)"
    check_beside_plain([made, replaced, "shapely.prepare(x[3]);", CRASH, asked, "shapely.destroy_prepared(x[3])", CRASH, asked])


def is_scanned(session):
    nodes, walked = map(int, session.run(FACTS).split())
    assert nodes > 30 * walked


def test_thousands_of_graphs_of_pytorch_geometric_are_scanned():
    made = """
import torch; from torch_geometric.data import Batch, Data, HeteroData
x = [Data(x=torch.full((3, 2), n), edge_index=torch.tensor([[0], [2]])) for n in range(1500)]
x += [HeteroData(a={'x': torch.ones(2)}, a__to__a={'edge_index': torch.tensor([[0], [1]])})]; lone = x[-1].clone()
"""
    asked = "print(Batch.from_data_list(x[:3]).x, x[5], x[5].num_edges, x[-1], x[-1]['to'].size(), lone['to'].size())"
    check_beside_plain([made, is_scanned, MOVE, asked, "x[1].x += 1; x[5].y = 1", CRASH, asked])


def test_thousands_of_encodings_keep_each_change():
    made = """
import tokenizers, transformers
inner = tokenizers.Tokenizer(tokenizers.models.WordLevel({'a': 0, 'u': 1}, 'u'))
inner.pre_tokenizer = tokenizers.pre_tokenizers.Whitespace()
tokenize = transformers.PreTrainedTokenizerFast(tokenizer_object=inner)
x = [tokenize(['a b'] * 2000, ['a'] * 2000), *(tokenize('b a', return_tensors='pt') for _ in range(1500))]; all = x[0].encodings
"""
    changes = "all[0].pad(5)", "all[1].truncate(1); all[1].pad(3)", "all[2].set_sequence_id(1)", "x[3]['label'] = 1; first = all[0]"
    asked = "print([(it.tokens, it.n_sequences, vars(it)) for it in all[:4]], x[3], x[3].word_ids(), x[3].n_sequences, first is x[0][0])"
    check_beside_plain([made, is_scanned, *changes, CRASH, asked, "all[3].note = 1", CRASH, asked, MOVE, asked])


def test_thousands_of_rows_of_a_query_keep_their_columns_and_their_values():
    made = """
import sqlalchemy as sa
query = sa.text("WITH RECURSIVE t(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM t WHERE n < 3000) SELECT n, '[]' tags FROM t")
with sa.create_engine('sqlite://').connect() as db: rows = db.execute(query.columns(n=sa.Integer, tags=sa.JSON)).all()
del db, query
first, tags = rows[0], rows[1].tags
"""
    asking = "tags.append(1); print(rows[:2], rows[5]._asdict(), first is rows[0], rows[9]._mapping['n'])"
    check_beside_plain([made, MOVE, asking, CRASH, asking])


def test_a_seal_covers_the_small_columns_of_arrow():
    made = """
import numpy as np, pandas as pd, pyarrow as pa
memory = np.zeros(3); x = [pd.DataFrame({'s': ['a', 'b'], 'n': n}) for n in range(300)] + [pa.chunked_array([memory])]
"""
    asking = "print(x[0], x[-1][0])"
    check_beside_plain([made, "memory[0] = 4; x[-1][0].as_py()", CRASH, asking, "x[0]['s'].array[1] = 'c'", CRASH, asking])


def test_errors_of_validation_and_the_classes_of_attrs_move():
    made = """
import attrs, pydantic
class Row(pydantic.BaseModel): n: int
@attrs.define
class Failed(Exception): rows: list = attrs.Factory(list)
try: Row(n='a')
except ValueError as error: x = Failed([error])
"""
    asking = "print(repr(x), x.rows[0].errors(), x.rows[0].__traceback__.tb_lineno, repr(Failed()))"
    check_beside_plain([made, CRASH, asking, MOVE, asking])


def test_a_table_from_parquet_passes_its_check():
    made = """
import pyarrow as pa, pyarrow.parquet as pq
pq.write_table(pa.table({'t': pa.array([1, 2], pa.timestamp('s')), 'x': [1.5, 2], 'l': [[1], []], 's': ['a', None]}), 'a.parquet')
table = pq.read_table('a.parquet')
"""
    check_beside_plain([made, MOVE, "table"])


ENGINE = """
import enum, pandas as pd, sqlalchemy as sa
class Colour(enum.Enum): red = 1
engine, tables = sa.create_engine(URL), sa.MetaData()
things = sa.Table('things', tables, sa.Column('id', sa.Integer, primary_key=True), sa.Column('colour', sa.Enum(Colour)))
tables.create_all(engine)
link = engine.connect()
"""


@pytest.mark.parametrize("url", ["'sqlite://'", "'sqlite:///a.db'"])
def test_an_engine_of_sqlalchemy_repeats_its_statements_elsewhere(url):
    add = "link.execute(things.insert(), {'colour': Colour.red}); link.commit()"
    ask = "link.execute(sa.select(things).where(things.c.colour.regexp_match('r.d'))).all(), len(pd.read_sql('things', engine))"
    check_beside_plain([ENGINE.replace("URL", url), add, ask, MOVE, add, ask, CRASH, add, ask])

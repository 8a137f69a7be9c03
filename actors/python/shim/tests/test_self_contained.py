"""Thousands of small objects of compiled code: a heap takes them, and sees each change that their pickle shows."""

import pytest
from beside import CRASH, MOVE, check_beside_plain
from moving import moving
from test_cliffs import FACTS, follow
from test_unknown_libraries import Site

# An item has a number, and holds an object that the garbage collector does not see. Its hook refuses -1, and lies about -2.
SOURCE = """
#include <Python.h>
typedef struct { PyObject_HEAD long n; PyObject *held; } Item;
static PyObject *make(PyTypeObject *cls, PyObject *args, PyObject *names) {
    Item *it = (Item *)cls->tp_alloc(cls, 0);
    it->held = Py_None;
    PyArg_ParseTuple(args, "l|O", &it->n, &it->held);
    Py_INCREF(it->held);
    return (PyObject *)it;
}
static PyObject *add(Item *it, PyObject *n) { it->n += PyLong_AsLong(n); Py_RETURN_NONE; }
static PyObject *hold(Item *it, PyObject *other) { Py_INCREF(other); Py_SETREF(it->held, other); Py_RETURN_NONE; }
static PyObject *held(Item *it, PyObject *_) { Py_INCREF(it->held); return it->held; }
static PyObject *show(Item *it) { return PyUnicode_FromFormat("Item(%ld)", it->n); }
static PyObject *reduce(Item *it, PyObject *_) {
    if (it->n == -1) return PyErr_Format(PyExc_TypeError, "not this one");
    return Py_BuildValue("O(lO)", Py_TYPE(it), it->n == -2 ? 0 : it->n, it->held);
}
static PyMethodDef methods[] = {{"add", (PyCFunction)add, METH_O}, {"hold", (PyCFunction)hold, METH_O},
    {"held", (PyCFunction)held, METH_NOARGS}, {"__reduce__", (PyCFunction)reduce, METH_NOARGS}, {NULL}};
static PyTypeObject cls = {PyVarObject_HEAD_INIT(NULL, 0) .tp_name = "NAME.Item", .tp_basicsize = sizeof(Item), .tp_new = make,
    .tp_repr = (reprfunc)show, .tp_methods = methods};
static struct PyModuleDef module = {PyModuleDef_HEAD_INIT, "NAME", NULL, -1};
PyMODINIT_FUNC PyInit_NAME(void) { PyObject *it = PyModule_Create(&module); PyModule_AddType(it, &cls); return it; }
"""
LIST = "x = [Item(n) for n in range(9000)]"
ARRAY = "import numpy as np; x = np.fromiter(map(Item, range(9000)), object)"
# Each has a cell that makes `x`, a cell that changes it, and an expression to compare.
CASES = {
    "a change in place": (LIST, "x[3].add(1); x[-1].add(2); first = x[4]; x[8000] = first", "x[:5], x[-1], first is x[4] is x[8000]"),
    "an array": (ARRAY, "x[3].add(1); x[-1].add(2); x[5] = x[6]", "x[:7], x[-1], x[5] is x[6]"),
    "one holds a variable": (f"{LIST}; own = []", "x[7].hold(own); own.append(1)", "x[7].held() is own, own"),
    "one holds an object of the notebook": (f"{LIST}\nclass N: n = 0", "x[7].hold((N, N())); N.n += 1", "x[7].held()[1].n"),
    "each holds its own table": ("x = [Item(n, {'a': [n]}) for n in range(9000)]", "x[3].held()['a'].append(1)", "x[3].held()"),
    "keys": ("x = {Item(n): n for n in range(9000)}; first = next(iter(x))", "first.add(1); x[first] += 1", "list(x)[:2], x[first]"),
}


@pytest.fixture(scope="module")
def importing(tmp_path_factory):
    site = Site(tmp_path_factory.mktemp("libraries"))
    return f"import sys; sys.path.append({str(site.directory)!r}); from {site.native(SOURCE)} import Item"


@pytest.mark.parametrize("make, change, shown", CASES.values(), ids=CASES)
def test_they_travel(importing, make, change, shown):
    show = f"print(({shown}))"
    check_beside_plain([importing, make, follow, change, follow, change, MOVE, show, change, CRASH, show])


@pytest.mark.parametrize("make", [LIST, ARRAY])
def test_python_walks_few_of_them_also_after_a_move(importing, make):
    with moving() as session:
        session.run(importing, make)
        for _ in range(2):
            nodes, walked = map(int, session.run("x[3].add(1)", FACTS).split())
            assert nodes > 20 * walked
            session.move()


@pytest.mark.parametrize("n", [-1, -2], ids=["refused", "wrong"])
def test_one_bad_copy_pins_the_variable(importing, n):
    with moving(NBOS_CHECK="on") as session:
        session.run(importing, LIST)
        session.move()
        session.run(f"x[0].add({n})")
        session.move()
        assert session.pinned() == ["x"]

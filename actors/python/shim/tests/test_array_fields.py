"""An array in the memory of a compiled object stays in the memory of that object's copy."""

import pytest
from beside import CRASH, MOVE, check_beside_plain, in_a_heap
from moving import moving
from test_unknown_libraries import Site

# The field gives a new array. Its base is the owner, as with pybind11, a capsule, as with MuJoCo, or missing, as with eigenpy.
STATES = """
#define NPY_NO_DEPRECATED_API NPY_1_7_API_VERSION
#include <Python.h>
#include <numpy/arrayobject.h>
typedef struct { PyObject_HEAD double x[4]; } State;
static void release(PyObject *capsule) { Py_DECREF(PyCapsule_GetPointer(capsule, NULL)); }
static PyObject *tail(State *it, PyObject *_) {
    npy_intp size = 2;
    PyObject *made = PyArray_SimpleNewFromData(1, &size, NPY_DOUBLE, it->x + 2);
    Py_INCREF(it);
    ((PyArrayObject_fields *)made)->base = BASE;
    return made;
}
static PyObject *get(State *it, void *_) {
    PyArrayObject *made = (PyArrayObject *)tail(it, NULL);
    ((PyArrayObject_fields *)made)->data = (char *)it->x;
    PyArray_DIMS(made)[0] = 4;
    return (PyObject *)made;
}
static int set(State *it, PyObject *value, void *_) { PyErr_SetNone(PyExc_TypeError); return -1; }
static PyObject *step(State *it, PyObject *_) { for (int i = 0; i < 4; i++) it->x[i] += i + it->x[0]; Py_RETURN_NONE; }
static PyObject *load(State *it, PyObject *state) { memcpy(it->x, PyBytes_AsString(state), 32); Py_RETURN_NONE; }
static PyObject *reduce(State *it, PyObject *_) { return Py_BuildValue("O()N", Py_TYPE(it), PyBytes_FromStringAndSize((char *)it->x, 32)); }
static PyMethodDef all[] = {{"step", (PyCFunction)step, METH_NOARGS}, {"tail", (PyCFunction)tail, METH_NOARGS},
                            {"__setstate__", (PyCFunction)load, METH_O}, {"__reduce__", (PyCFunction)reduce, METH_NOARGS}, {NULL}};
static PyGetSetDef fields[] = {{"x", (getter)get, (setter)set}, {NULL}};
static PyTypeObject type = {PyVarObject_HEAD_INIT(NULL, 0) "NAME.State", sizeof(State), .tp_methods = all, .tp_getset = fields,
                            .tp_new = PyType_GenericNew};
static struct PyModuleDef module = {PyModuleDef_HEAD_INIT, "NAME", NULL, -1};
PyMODINIT_FUNC PyInit_NAME(void) { import_array(); PyObject *made = PyModule_Create(&module); PyModule_AddType(made, &type); return made; }
"""
BASES = {"owner": "(PyObject *)it", "capsule": "PyCapsule_New(it, NULL, release)", "missing": "NULL"}
ROBOT = "class Robot:\n    def __init__(self): self.x = (state := State()).x; self.state = state\nrobot = Robot(); robot.x[0] = 1"
SHOW = "print(state.x, x, tail, kept, robot.x, robot.state.x)"


def _imports(tmp_path, base, source=STATES):
    numpy = pytest.importorskip("numpy")
    name = (site := Site(tmp_path)).native(source.replace("BASE", BASES[base]), numpy.get_include())
    return f"import sys; sys.path.append({str(site.directory)!r}); from {name} import State"


@pytest.mark.parametrize("base", BASES)
def test_arrays_follow_their_owner(tmp_path, base):
    made = "state = State(); state.step()", "x, tail = state.x, state.tail()", "kept = [state.x[::2], state.x.copy()]", ROBOT
    change = "x[0] += 1", CRASH, "state.step(); robot.state.step()", MOVE, SHOW
    unnamed = ("del state", MOVE, "x[3] = 0; print(tail)") if base == "owner" else ()
    check_beside_plain([_imports(tmp_path, base), *made, *change, *change, *unnamed])


def test_an_array_without_a_base_follows_its_owner_in_a_heap(tmp_path):
    made = "state = State(); x = state.x; tail = x[2:]", in_a_heap("x, tail")
    check_beside_plain([_imports(tmp_path, "missing"), *made, CRASH, "state.step()", MOVE, "print(state.x, x, tail)"])


@pytest.mark.parametrize("base", BASES)
def test_an_array_of_a_pinned_owner_can_be_read_elsewhere(tmp_path, base):
    with moving() as session:
        session.run(_imports(tmp_path, base, STATES.replace('"__reduce__"', '"other"')), "state = State(); state.step(); x = state.x")
        session.crash()
        assert session.run("print(x)") == "[0. 1. 2. 3.]"

"""Packages that `pip install --target` has put into a folder of `sys.path`."""

import importlib.metadata
import shutil

from beside import CRASH, MOVE, check_beside_plain
from moving import moving


def test_a_compiled_package_is_a_library_there(tmp_path):
    for file in importlib.metadata.files("scikit-learn"):
        if "tests" not in file.parts and file.locate().exists():
            (tmp_path / file).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(file.locate(), tmp_path / file)
    (tmp_path / "mine.py").write_text("calls = []")
    importing = f"import sys; sys.path.insert(0, {str(tmp_path)!r}); import mine, numpy as np, sklearn.tree"
    making = "X = np.arange(8.)[:, None]; tree = sklearn.tree.DecisionTreeRegressor().fit(X, X); mine.calls.append(1)"
    asked = "print(tree.predict([[2.2]]), tree.fit(X, -X).predict([[2.2]]), mine.calls, sklearn.__file__)"
    check_beside_plain([importing, making, MOVE, asked, CRASH, asked])


def test_a_package_of_pure_python_outlives_its_folder(tmp_path):
    (target := tmp_path / "libs" / "tiny-1.dist-info").mkdir(parents=True)
    (target / "RECORD").write_text("tiny.py,,\ntiny-1.dist-info/RECORD,,\n")
    (target.parent / "tiny.py").write_text("class Point: x = 3")
    with moving() as session:
        session.run(f"import sys; sys.path.append({str(target.parent)!r}); import tiny; point = tiny.Point()")
        shutil.rmtree(target.parent)
        session.crash()
        assert session.run("point.x") == "3"

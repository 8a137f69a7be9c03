"""The data sets of xgboost and lightgbm move, and train the same models afterwards."""

from __future__ import annotations

import ctypes

import pytest
from beside import CRASH, MOVE, check_beside_plain
from moving import moving
from test_libraries_state import needs

from nbos_kernel.objects.kind import known

pytestmark = pytest.mark.heavy

BEGIN = """
import numpy as np, pandas as pd, scipy.sparse as sp, xgboost as xgb, lightgbm as lgb
rng = np.random.default_rng(0); X = rng.normal(size=(400, 4)); X[::7, 1] = np.nan; w = np.exp(X[:, 0])
frame = pd.DataFrame(X, columns=list('abcd')).assign(k=pd.Categorical(rng.choice(list('uvxyz'), 400)))
y = X[:, 0] ** 2 + X[:, 2] + (frame.k == 'y').values; grade = (y > 1) * 1 + (y > 2); P = {'verbose': -1, 'min_data': 5}
"""
MATRICES = {
    "dense": ("xgb.DMatrix(X, y)", "{}"),
    "frame": ("xgb.DMatrix(frame, y, weight=w, enable_categorical=True, feature_weights=[1, 2, 3, 4, 5])", "{'colsample_bynode': 0.5}"),
    "ranking": ("xgb.DMatrix(sp.random(400, 9, 0.2, rng=0), grade, qid=np.repeat(range(40), 10))", "{'objective': 'rank:ndcg'}"),
    "survival": ("xgb.DMatrix(X, label_lower_bound=w, label_upper_bound=w + 1)", "{'objective': 'survival:aft'}"),
    "two targets": ("xgb.DMatrix(X, np.c_[y, w])", "{'max_bin': 16}"),
}
DATASETS = {
    "dense": ("lgb.Dataset(X, y, weight=w, init_score=w)", "P"),
    "frame": ("lgb.Dataset(frame, y, free_raw_data=False)", "{**P, 'max_bin': 15, 'zero_as_missing': True}"),
    "ranking": ("lgb.Dataset(X, grade, group=[10] * 40, position=np.tile(range(10), 40))", "{**P, 'objective': 'lambdarank'}"),
    "linear": ("lgb.Dataset(X, y)", "{**P, 'linear_tree': True, 'max_bin_by_feature': [5, 6, 7, 8]}"),
    "sparse": ("lgb.Dataset(sp.random(400, 30, 0.05, rng=0).tocsr(), grade)", "{**P, 'objective': 'multiclass', 'num_class': 3}"),
    "subset": ("lgb.Dataset(X, y, params={'max_bin': 9}).subset(list(range(150)))", "P"),
}


@pytest.fixture(autouse=True)
def libraries():
    needs("lightgbm", "xgboost")


@pytest.mark.parametrize("made, options", MATRICES.values(), ids=MATRICES)
def test_a_matrix_of_xgboost_trains_the_same_model(made, options):
    train = f"xgb.train({options}, data, 3, evals=watched).predict(data)[:5], watched[0][0] is data, vars(data).keys()"
    change = "data.set_base_margin(np.ones_like(xgb.train({}, data, 0).predict(data)) if data.get_label().size else w)"
    check_beside_plain([BEGIN, f"data = {made}; watched = [(data, 'all')]", MOVE, train, CRASH, train, change, CRASH, train])


@pytest.mark.parametrize("made, options", DATASETS.values(), ids=DATASETS)
def test_a_dataset_of_lightgbm_trains_the_same_model(made, options):
    train = f"lgb.train({options}, data, 3, valid_sets=[data], callbacks=[lgb.log_evaluation()]).model_to_string(), data.version"
    change = "data.set_label(data.get_label()[::-1].copy()).num_data()"
    check_beside_plain([BEGIN, f"data = {made}", MOVE, train, MOVE, train, change, CRASH, train])


def test_a_validation_set_keeps_the_bins_of_its_training_set():
    train = "lgb.train({**P, 'max_bin': 7}, data, 3, valid_sets=[other]).best_score, other.reference is data"
    folds = "lgb.cv({**P, 'max_bin': 7}, data, 2, nfold=2, stratified=False)"
    made = "data = lgb.Dataset(X, y); other = lgb.Dataset(X[:90] * 2, y[:90], reference=data)"
    check_beside_plain([BEGIN, made, train, MOVE, train, CRASH, train, folds])


@pytest.mark.parametrize("moves", [False, True])
def test_a_matrix_stays_if_its_weights_change_after_a_training(moves):
    with moving() as session:
        session.run(BEGIN, "data = xgb.DMatrix(X, y); model = xgb.train({}, data, 1)")
        if moves:
            session.move()
        assert session.pinned() == []
        session.run("data.set_weight(w)")
        assert session.pinned() == ["data"] and "weights may have changed" in session.notices[0]


@pytest.mark.parametrize("made", ["xgb.DMatrix(big, big[:, 0])", "lgb.Dataset(big, big[:, 0], params=P).construct()"])
def test_a_cell_that_only_reads_a_data_set_does_not_write_it_out(made, tmp_path):
    with moving(TMPDIR=str(tmp_path)) as session:
        session.run(BEGIN, "big = rng.random((200_000, 20))")
        at_first = tmp_path.stat().st_mtime_ns
        session.run(f"data = {made}", "data.get_label()[0].item()")
        written = tmp_path.stat().st_mtime_ns
        session.run("first = data.get_label()[0].item()", "first, data.get_label().size")
        assert at_first != written == tmp_path.stat().st_mtime_ns and not list(tmp_path.glob("nbos-*"))


@pytest.mark.parametrize("made, name", [("xgb.DMatrix(X, y)", "handle"), ("lgb.Dataset(X, y, params=P).construct()", "_handle")])
def test_new_content_at_the_address_of_the_old_one_is_a_change(made, name):
    exec(f"{BEGIN}\ndata = {made}", space := {})
    data = space["data"]
    state = known(type(data)).state
    assert (before := state(data, bytes)) == state(data, bytes)
    vars(data)[name] = ctypes.c_void_p(vars(data)[name].value)
    assert state(data, bytes)[0] != before[0]

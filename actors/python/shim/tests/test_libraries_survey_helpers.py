"""Objects that libraries leave behind after reading a file, printing a table or making a helper."""

from __future__ import annotations

import pytest
from beside import CRASH, MOVE, check_beside_plain
from moving import moving

FITS = """
import numpy as np; from astropy.io import fits; from astropy.table import Table
pixels = np.arange(12000.0).reshape(30, 400)
fits.HDUList([fits.PrimaryHDU(pixels), fits.ImageHDU(pixels * 2), fits.table_to_hdu(Table({'s': ['x', 'yy']}))]).writeto('a.fits')
"""


def test_the_data_of_an_open_file_of_fits_moves():
    opened = "parts = fits.open('a.fits'); data = parts[0].data; cut = data[2:4]"
    asked = "cut[:, 0], data.dtype, data is parts[0].data, parts[1].data.sum(), parts[2].data['s']"
    closed = "parts.close(); data.sum(), fits.getdata('a.fits')[2, 0]"
    check_beside_plain([FITS, opened, MOVE, "data[2, 0] = -1", CRASH, asked, MOVE, closed, CRASH, "cut[:, 0]"])


@pytest.mark.parametrize("table", ["QTable({'a': [1.5, 2] * units.m})", "Table({'a': [1.5, 2]}); it['a'].format = '.2f'"])
def test_a_table_of_astropy_moves_after_it_was_printed(table):
    check_beside_plain([f"from astropy import units; from astropy.table import *; it = {table}; print(it)", MOVE, "print(it)"])


def test_a_dataset_that_xarray_has_opened_with_scipy_moves():
    opened = "import xarray as xr; xr.Dataset({'v': ('x', [1, 2])}).to_netcdf('a.nc', engine='scipy'); it = xr.open_dataset('a.nc')"
    check_beside_plain([opened, MOVE, "it.v.sum().item()", CRASH, "it.close(); it.v.sum().item()"])


def test_a_validator_moves_although_its_compiled_tables_have_no_order():
    made = "import jsonschema; it = jsonschema.Draft202012Validator({'type': 'integer'})"
    check_beside_plain([made, MOVE, "it.is_valid(1), it.is_valid('')"])


def test_an_object_stays_if_each_copy_shows_the_same_other_order():
    with moving(NBOS_CHECK="on") as session:
        session.run("import pyarrow.csv; it = pyarrow.csv.ConvertOptions(column_types={'n_legs': 'int64', 'fast': 'bool'})")
        session.manifest.barrier(session.here)
        assert session.pinned() == ["it"]


def test_a_class_of_a_compiled_submodule_moves():
    check_beside_plain(["from cryptography.fernet import Fernet", CRASH, "len(Fernet.generate_key())"])


def test_fingerprint_generators_of_rdkit_keep_their_options():
    made = """
from rdkit import Chem; from rdkit.Chem import rdFingerprintGenerator as G
all = [G.GetMorganGenerator(3, includeChirality=True, includeRedundantEnvironments=True), G.GetRDKitFPGenerator(maxPath=5),
       G.GetMorganGenerator(atomInvariantsGenerator=G.GetMorganFeatureAtomInvGen([Chem.MolFromSmarts('[Br]')])),
       G.GetAtomPairGenerator(maxDistance=4), G.GetTopologicalTorsionGenerator(countBounds=[1, 3])]
"""
    asked = "[list(it.GetFingerprint(Chem.MolFromSmiles('BrC(C)Cc1ccc(cc1)[C@@H](C)C(=O)O')).GetOnBits()) for it in all]"
    check_beside_plain([made, MOVE, asked, "all[0].GetOptions().fpSize = 64", CRASH, asked])


def test_a_session_from_sqlalchemys_factory_is_known_to_its_library():
    made = "import sqlalchemy as sa; from sqlalchemy import orm; it = orm.sessionmaker(sa.create_engine('sqlite:///a.db'))()"
    check_beside_plain([made, CRASH, "it in orm.session._sessions.values()"])


def test_a_query_of_sqlalchemy_moves_although_its_parameters_are_named_by_their_addresses():
    made = "import sqlalchemy as sa; a = sa.column('a'); query = sa.select(a).where(a > 1, a < 5)"
    check_beside_plain([made, MOVE, "print(query.where(a != 3), query.compile().params)"])


def test_functions_of_sympy_with_one_name_and_other_assumptions_stay_apart():
    made = "import sympy as s; f, g, x = s.Function('f'), s.Function('f', real=True), s.Symbol('x'); both = f(x) + g(x)"
    asked = "both - f(x) - g(x), (both - f(x)).is_real"
    check_beside_plain([made, MOVE, asked, MOVE, asked, CRASH, asked])


def test_a_generic_model_of_pydantic_keeps_its_class():
    made = "import pydantic, typing\nT = typing.TypeVar('T')\nclass Box(pydantic.BaseModel, typing.Generic[T]): v: T\nit = Box[int](v=1)"
    check_beside_plain([made, CRASH, "isinstance(it, Box[int])"])

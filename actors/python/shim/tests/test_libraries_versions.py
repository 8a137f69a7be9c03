"""People bring their own versions of libraries. These tests run with the oldest ones that the manual names, and with the newest."""

import pytest
from beside import CRASH, MOVE, check_beside_plain

pytestmark = pytest.mark.heavy

CASES = {
    "options": (
        "import numpy as np, scipy.special as sp; np.set_printoptions(precision=2); sp.seterr(singular='warn');",
        "np.ones(1) / 3, sp.geterr()",
    ),
    "view with gaps": ("import numpy as np; part = np.arange(4e6).reshape(2000, 2000)[:9, ::2]", "part += 1; part.sum()"),
    "generators of numpy": (
        "import numpy as np; one = np.random.default_rng(1); one.spawn(1); other = np.random.RandomState(one.bit_generator)\n"
        "np.random.seed(1); usual, own = np.random.mtrand._rand, np.random.RandomState(2); draw = one.random",
        "draw(), other.randn(), one.random(), one.spawn(1)[0].random(), usual.rand(), np.random.rand(), own.randn()",
    ),
    "generator and switches of torch": (
        "import torch; torch.set_default_dtype(torch.float64); torch.autocast('cpu', torch.float16).__enter__()\n"
        "loader = torch.utils.data.DataLoader(range(9), 9, True, generator=torch.Generator().manual_seed(1))",
        "list(loader), torch.ones(1).dtype, (torch.eye(2).float() @ torch.eye(2).float()).dtype, loader.generator.initial_seed()",
    ),
    "index of objects": (
        "import pandas as pd; df = pd.DataFrame({'k': [f'k{n}' for n in range(5000)], 'v': range(5000)})\n"
        "keyed = df.set_index('k'); twice, part, both = keyed.v * 2, keyed.index[9:], df.set_index(['k', 'v']); del df",
        "twice['k7'] += 1; twice['k7'], keyed.v['k7'], part[0], both.index[-1]",
    ),
}


@pytest.mark.parametrize("name", CASES)
def test_it_goes_on_as_in_a_plain_kernel(name):
    making, using = CASES[name]
    check_beside_plain([making, MOVE, using, CRASH, using, MOVE, using])


def test_an_empty_storage_can_be_read():
    """Each storage of a GPU is read in this way, and one failure keeps all of them from being copied."""
    import torch

    from nbos_kernel.kinds.numpy_memory import bytes_for_now

    assert bytes_for_now(torch.UntypedStorage(0)).shape == (0,)

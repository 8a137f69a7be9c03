"""Arrays keep their values and their shared memory in any layout, also in borrowed memory."""

import numpy
import pytest
from beside import CRASH, MOVE, check_beside_plain

from nbos_kernel.kinds import numpy_memory

# Each array is a random view of an earlier one, a copy with its order of axes, or the same memory behind a lender.
RANDOM = """
import random, numpy as np
class Own(np.ndarray): pass
choose = random.Random({seed}).choice
parts = [slice(None), slice(None, None, 2), slice(1, None), slice(None, -1), slice(None, None, -1)]
steps = [lambda a: a[tuple(choose(parts) if n > 1 else parts[0] for n in a.shape)], lambda a: a.swapaxes(choose([0, 2]), 1)] * 2
steps += [lambda a: a.view(Own).copy('K'), lambda a: {lent}]
x = [np.arange(120).reshape(4, 5, 6).copy()]
for _ in range({count}): x.append(choose(steps)(choose(x)))
"""
CHANGE = "for n, it in enumerate(x):\n  if it.flags.writeable: it += n\nprint([it.tolist() for it in x])"
UNKNOWN = "np.from_dlpack(steps[0](np.array(a)))"
TENSOR = "__import__('torch').tensor(a.tolist())[:, :: choose([1, 2]), : choose([1, 3])].numpy()"


@pytest.mark.parametrize("seed, count", [(1, 300), (2, 1500)])
@pytest.mark.parametrize("lent", [UNKNOWN, pytest.param(TENSOR, marks=pytest.mark.heavy)], ids=["unknown", "tensor"])
def test_random_views(seed, count, lent):
    check_beside_plain([RANDOM.format(seed=seed, count=count, lent=lent), CRASH, CHANGE, MOVE, CHANGE])


def test_records_with_objects_and_vectors():
    making = """
import numpy as np
x = np.ones(2, [('name', 'O'), ('place', 'f4', 2), ('more', [('tags', 'O', 2)])]); tags = x['more']['tags'][1, 0] = []
"""
    change = "tags.append(1); x['place'][0] += 1; x"
    check_beside_plain([making, CRASH, change, MOVE, change])


def test_an_array_of_objects_stays_read_only():
    making = "import numpy as np; x = np.array([1, 'a'], object); y = x[1:]; x.flags.writeable = False"
    check_beside_plain([making, CRASH, "y[0] = 2; x, x.flags.writeable"])


@pytest.mark.parametrize("count, size", [(2, 200), (2000, 200), (2, 300_000)])
def test_arrays_from_a_pickle_stay_writeable(count, size):
    making = f"import pickle, numpy as np; x = pickle.loads(pickle.dumps([np.arange({size}) for _ in range({count})], 4))"
    change = "x[1] += 1; parts[1] *= 2; x[1][:4]"
    check_beside_plain([making, "parts = [it[:2] for it in x]", change, CRASH, change, MOVE, change])


def test_such_an_array_of_older_state_is_writeable_too():
    assert numpy_memory.borrow(bytes(8), None, 0, (8,), (1,), numpy.dtype("u1"), True, False).flags.writeable


@pytest.mark.heavy
@pytest.mark.parametrize("count", [1, 700])
def test_a_tensor_goes_on_sharing_an_array_that_does_not_own_its_memory(count):
    making = f"""
import pickle, torch, numpy as np
def three(): return [pickle.loads(pickle.dumps(np.arange(200), it)) for it in (4, 5)] + [torch.ones(4, 2)[:, 0].numpy()]
x = [it for _ in range({count}) for it in three()]; t = list(map(torch.from_numpy, x))
"""
    change = "for it in x: it += 1\nprint([it[:2] for it in t[:3]])"
    check_beside_plain([making, change, CRASH, change, MOVE, change])


@pytest.mark.heavy
def test_weights_in_a_mapped_file_give_the_same_digits_after_a_move():
    pytest.importorskip("torch")
    made = """
import torch
torch.manual_seed(0)
open("weights", "wb").write(bytes(20) + torch.randn(300, 300).numpy().tobytes())
weights = torch.empty(0).set_(torch.UntypedStorage.from_file("weights", nbytes=360_020)[20:], 0, (300, 300))
row, x = weights[1], torch.randn(1, 300)
"""
    asking = "row += 1; weights.data_ptr() % 64, (x @ weights.T).tolist(), (x @ weights).tolist()"
    check_beside_plain([made, MOVE, asking, CRASH, asking])


def test_a_look_at_broadcast_arrays_causes_no_warning():
    made = "import numpy as np, warnings; warnings.simplefilter('error'); grid = lambda: np.broadcast_arrays(np.c_[:3], np.r_[:4])"
    check_beside_plain([made, "a, b = grid(); many = [grid() for _ in range(1000)]", CRASH, "a + b, a.strides, many[5]"])

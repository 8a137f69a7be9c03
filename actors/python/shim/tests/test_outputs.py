"""What a cell writes reaches its client before the cell ends, by whichever way it was written."""

from __future__ import annotations

import pytest
from replica import Child

pytestmark = pytest.mark.versions


@pytest.fixture
def child(monkeypatch):
    """ipykernel leaves the descriptors alone where it finds pytest's variable."""
    monkeypatch.delenv("PYTEST_CURRENT_TEST")
    made = Child(fork=False).ready()
    yield made
    made.close()


def test_the_last_words_of_c_code_belong_to_their_cell(child: Child) -> None:
    for number in range(100):
        result = child.execute(f"import os; os.write(1, b'out {number}'); os.write(2, b'err {number}');")
        assert (result.text, result.stderr) == (f"out {number}", f"err {number}")
    assert child.execute("os.write(1, '€'.encode() * 100_000);").text == "€" * 100_000


def test_threads_forks_and_floods_lose_and_reorder_nothing(child: Child) -> None:
    code = "import threading\nt = threading.Thread(target=print, args=('thread',)); t.start(); t.join(); del t"
    assert child.execute(code).text == "thread\n"
    code = "import os, time\nif not os.fork(): print('fork', flush=True); os._exit(0)\nos.wait(); time.sleep(1)"
    assert child.execute(code).text == "fork\n"
    assert child.execute("for i in range(300): print(i); display(i)").text == "".join(f"{i}\n{i}" for i in range(300))

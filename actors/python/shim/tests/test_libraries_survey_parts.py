"""The parts of a large object stay its parts, and cost no copy of the whole."""

from __future__ import annotations

import pytest
from beside import CRASH, MOVE, check_beside_plain
from test_reading import Watched, session  # noqa: F401

# ruff: noqa: F811 - the fixture is imported

PAGE = """'<!DOCTYPE html><html><meta charset="latin-1"/>' + '<p class="a b"><!--c--><b>é</b></p>' * {} + '</html>'"""


@pytest.mark.parametrize("parser", ["html.parser", "lxml", "xml"])
@pytest.mark.parametrize("paragraphs", [9, 3000])
def test_the_tags_of_a_soup_stay_in_it(parser, paragraphs):
    made = f"import bs4; soup = bs4.BeautifulSoup({PAGE.format(paragraphs)}, {parser!r}); bold = soup('b'); text = bold[5].string"
    asked = "bold[3] is soup.select('b')[3], text.parent is bold[5], len(str(soup)), soup.encode()[:300]"
    changed = "bold[0].decompose(); text.replace_with(soup.new_tag('br')); bold[1]['id'] = 'x'"
    check_beside_plain([made, MOVE, asked, changed, CRASH, asked, "import copy; len(copy.copy(soup)('b'))"])


def test_a_search_in_a_soup_sends_only_its_result(session: Watched):
    session.run(f"import bs4; soup = bs4.BeautifulSoup({PAGE.format(5000)}, 'lxml')")
    session.reads("first = soup.b")


def test_slices_of_an_arrow_table_share_its_memory():
    made = "import pyarrow as pa; parts = pa.table({'a': [f'w{n}' if n % 7 else None for n in range(90_000)]}).to_batches(300)"
    asked = "len({it.address for part in parts for it in part['a'].buffers()}), parts[200].to_pylist()[:9]"
    check_beside_plain([made, MOVE, asked, CRASH, asked])

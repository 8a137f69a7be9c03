# What each file of `extras` takes care of, as cases of the corpus: the case `FILE` with the file, `FILE_gone` without it.
# %% case: codec_tables
import codecs
codecs.register_error("ext_stars", lambda error: ("*", error.end))
# %% check
assert b"a\xff".decode("ascii", "ext_stars") == "a*"
# %% case: codec_tables_gone
import codecs
codecs.register_error("ext_stars", lambda error: ("*", error.end))
# %% check
try:
    b"a\xff".decode("ascii", "ext_stars")
except LookupError as error:
    assert "ext_stars" in str(error)
else:
    raise AssertionError("it is here")
# %% case: contexts
import contextvars
ext_variable = contextvars.ContextVar("ext_variable"); ext_token = ext_variable.set([1])
# %% check
assert ext_variable.get() == [1] and ext_token.var is ext_variable
# %% case: contexts_gone
import contextvars
ext_variable = contextvars.ContextVar("ext_variable"); ext_token = ext_variable.set([1])
# %% check
try:
    ext_variable.get()
except RuntimeError as error:
    assert type(error).__name__ == "PinnedError" and "'ext_variable'" in str(error)
else:
    raise AssertionError("it is here")
# %% case: csv_objects
import csv
ext_lines = csv.reader(["a,b", "c,d"]); ext_first = next(ext_lines)
# %% check
assert ext_first == ["a", "b"] and next(ext_lines) == ["c", "d"]
# %% case: csv_objects_gone
import csv
ext_lines = csv.reader(["a,b", "c,d"]); ext_first = next(ext_lines)
# %% check
assert ext_first == ["a", "b"]
try:
    next(ext_lines)
except RuntimeError as error:
    assert type(error).__name__ == "PinnedError" and "'ext_lines'" in str(error)
else:
    raise AssertionError("it is here")
# %% case: cursors
import sqlite3
ext_base = sqlite3.connect(":memory:"); ext_cursor = ext_base.execute("SELECT 1 AS one"); ext_rows = ext_cursor.fetchall()
# %% check
assert ext_rows == [(1,)] and ext_cursor.description[0][0] == "one" and ext_cursor.execute("SELECT 2").fetchone() == (2,)
# %% case: cursors_gone
import sqlite3
ext_base = sqlite3.connect(":memory:"); ext_cursor = ext_base.execute("SELECT 1 AS one"); ext_rows = ext_cursor.fetchall()
# %% check
assert ext_rows == [(1,)]
try:
    ext_cursor.fetchall()
except RuntimeError as error:
    assert type(error).__name__ == "PinnedError" and "'ext_cursor'" in str(error)
else:
    raise AssertionError("it is here")
# %% case: first_weekday
import calendar
calendar.setfirstweekday(calendar.SUNDAY)
# %% check
assert calendar.firstweekday() == calendar.SUNDAY
# %% case: first_weekday_gone
import calendar
calendar.setfirstweekday(calendar.SUNDAY)
# %% check
assert calendar.firstweekday() == calendar.MONDAY
# %% case: futures
import asyncio
async def ext_work():
    return [7]
ext_task = asyncio.ensure_future(ext_work()); ext_answer = await ext_task
# %% check
assert ext_task.result() is ext_answer and ext_answer == [7]
# %% case: futures_gone
import asyncio
async def ext_work():
    return [7]
ext_task = asyncio.ensure_future(ext_work()); ext_answer = await ext_task
# %% check
assert ext_answer == [7]
try:
    ext_task.result()
except RuntimeError as error:
    assert type(error).__name__ == "PinnedError" and "'ext_task'" in str(error)
else:
    raise AssertionError("it is here")
# %% case: json_decoders
import json
ext_decoder = json.JSONDecoder(parse_int=str, object_pairs_hook=tuple, strict=False)
# %% check
assert ext_decoder.decode('{"a": 1, "b": "\t"}') == (("a", "1"), ("b", "\t"))
# %% case: json_decoders_gone
import json
ext_decoder = json.JSONDecoder(parse_int=str)
# %% check
try:
    ext_decoder.decode("1")
except RuntimeError as error:
    assert type(error).__name__ == "PinnedError" and "'ext_decoder'" in str(error)
else:
    raise AssertionError("it is here")
# %% case: library_objects
import reprlib
reprlib.aRepr.maxlist = 2
# %% check
assert reprlib.repr([1, 2, 3]) == "[1, 2, ...]"
# %% case: library_objects_gone
import reprlib
reprlib.aRepr.maxlist = 2
# %% check
assert reprlib.repr([1, 2, 3]) == "[1, 2, 3]"
# %% case: mock_patches
from unittest import mock
import platform
ext_patch = mock.patch("platform.node", return_value="other"); ext_node = ext_patch.start()
# %% check
assert platform.node() == "other"
mock.patch.stopall()
assert platform.node() != "other"
# %% case: mock_patches_gone
from unittest import mock
import platform
ext_patch = mock.patch("platform.node", return_value="other"); ext_node = ext_patch.start()
# %% check
mock.patch.stopall()
assert platform.node() == "other"
# %% case: searches
import re
ext_words = re.compile(r"\w+").scanner("alpha beta"); ext_word = ext_words.match().group()
# %% check
assert ext_word == "alpha"
try:
    ext_words.search()
except RuntimeError as error:
    assert type(error).__name__ == "PinnedError" and "'ext_words'" in str(error) and "where in its text" in str(error)
else:
    raise AssertionError("it is here")
# %% case: searches_gone
import re
ext_words = re.compile(r"\w+").scanner("alpha beta"); ext_word = ext_words.match().group()
# %% check
assert ext_word == "alpha"
try:
    ext_words.search()
except RuntimeError as error:
    assert type(error).__name__ == "PinnedError" and "'ext_words'" in str(error)
else:
    raise AssertionError("it is here")
# %% case: shell_config
get_ipython().config.Unused.depth = 9
# %% check
assert get_ipython().config.Unused.depth == 9
# %% case: shell_config_gone
get_ipython().config.Unused.depth = 9
# %% check
assert "Unused" not in get_ipython().config

"""The context variables of a notebook."""

from beside import CRASH, check_beside_plain


def test_a_value_of_none_is_not_taken_for_the_default():
    check_beside_plain(["import contextvars; x = contextvars.ContextVar('x', default=1); x.set(None);", CRASH, "print(x.get())"])

"""jupyter_kernel_test with samples for each of its cases, on the kernelspec that leads to the gateway."""

from __future__ import annotations

from typing import Any
from unittest.mock import patch

import jupyter_kernel_test


class TestKernel(jupyter_kernel_test.KernelTests):
    kernel_name = "echo"
    language_name = "python"
    file_extension = ".py"
    code_hello_world = "print('hello, world')"
    code_stderr = "import sys; print('test', file=sys.stderr)"
    completion_samples = [{"text": "zi", "matches": {"zip"}}]
    complete_code_samples = ["1", "def f(x):\n  return x*2\n\n\n"]
    incomplete_code_samples = ["print('''hello", "def f(x):\n  x*2"]
    invalid_code_samples = ["import = 7q"]
    code_page_something = "zip?"
    code_generate_error = "raise ValueError()"
    code_execute_result = [{"code": "1+2+3", "result": "6"}, {"code": "[n*n for n in range(1, 4)]", "result": "[1, 4, 9]"}]
    code_display_data = [{"code": "from IPython.display import HTML; display(HTML('<b>test</b>'))", "mime": "text/html"}]
    code_history_pattern = "1?2*"
    # The case `range` fails with ipykernel itself, which calls the current session 0 there.
    supported_history_operations = ("tail", "search")
    code_inspect_sample = "zip"
    code_clear_output = "from IPython.display import clear_output; clear_output()"

    def execute_helper(self, *arguments: Any, **options: Any) -> Any:
        """The suite gives each output 0.1 s, which a busy machine exceeds."""
        receive = self.kc.iopub_channel.get_msg

        def of_cell(timeout: float) -> Any:
            """The `idle` of an earlier case's completion can be that late too."""
            while True:
                message = receive(timeout=60)
                if message["msg_type"] != "status" or message["parent_header"].get("msg_type") in (None, "execute_request"):
                    return message

        with patch.object(self.kc.iopub_channel, "get_msg", of_cell):
            return super().execute_helper(*arguments, **options)

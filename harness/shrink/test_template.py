"""Renders a failing case as a pytest file, which fails while the bug is present and passes once it is fixed."""

from __future__ import annotations

import re
import textwrap

from onethrone.harness.results import version
from onethrone.harness.shrink.case_file import SavedCase

BUG_VARIABLE = "ONETHRONE_BUG"
"""The environment variable that names what is planted: a bug's name, or `none`."""

__test__ = False  # despite its name, this module has no tests for pytest to collect

_TEMPLATE = '''"""{title}

{explanation}

Onethrone {version} wrote this test. It needs pytest and Onethrone, which is not on PyPI, so install it from its source:

    pip install pytest /path/to/onethrone      # a checkout, or git+URL of its repository

Then run:

{how}
"""

from __future__ import annotations

import os

from onethrone.testing import failing_case

BUG = os.environ.get("{variable}", "{bug}")

CASE = failing_case(
    r\'\'\'{case}\'\'\'
)


def test_{name}_is_kept() -> None:
    run = CASE.run(bug="" if BUG == "none" else BUG)
    assert "{guarantee}" not in run.violated, run.summary
'''


def render(case: SavedCase, explanation: str) -> str:
    """The file's text.  The case may come from anybody's run, so none of its text can become code."""
    file = file_name(case)
    bug, guarantee = _safe_name(case.bug), _safe_name(case.guarantee)
    if case.bug:
        how = (
            f"    pytest {file}                      fails: {bug} is planted\n"
            f"    {BUG_VARIABLE}=none pytest {file}   passes: the correct server"
        )
    else:
        how = f"    pytest {file}      fails until the server is corrected"
    lines = ("".join(c if c.isprintable() else " " for c in line) for line in explanation.splitlines())
    wrapped = (textwrap.fill(line, 116, subsequent_indent=" " * 12) for line in lines)
    wrapped_explanation = "\n".join(wrapped).replace("\\", "/").replace('"""', "'''")
    return _TEMPLATE.format(
        title=f"{guarantee} is broken" + (f" by the planted bug {bug}." if bug else "."),
        explanation=wrapped_explanation,
        how=how,
        version=version.number(),
        variable=BUG_VARIABLE,
        bug=bug or "none",
        case=case.to_json().replace("'", "\\u0027"),  # the same JSON, which cannot end the literal
        name=_identifier(case.guarantee),
        guarantee=guarantee,
    )


def file_name(case: SavedCase) -> str:
    return f"test_{_identifier(case.bug or case.guarantee)}.py"


def _safe_name(text: str) -> str:
    return re.sub(r"[^\w-]", "_", text)


def _identifier(text: str) -> str:
    return re.sub(r"\W", "_", text)

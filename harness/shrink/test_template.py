"""The pytest file of a failing case: it holds the case, fails while the bug is there, and passes without it."""

from __future__ import annotations

import re
import textwrap

from onethrone.harness.shrink.case_file import SavedCase

VARIABLE = "ONETHRONE_BUG"
"""The environment variable that names what is planted: a bug's name, or `none`."""

_TEMPLATE = '''"""{title}

{story}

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
    assert "{promise}" not in run.broken, run.summary
'''


def render(case: SavedCase, story: str) -> str:
    """The file's text.  The case may come from anybody's run, so none of its text can become code."""
    file = file_name(case)
    bug, promise = _plain(case.bug), _plain(case.promise)
    if case.bug:
        how = (
            f"    pytest {file}                      fails: {bug} is planted\n"
            f"    {VARIABLE}=none pytest {file}   passes: the correct server"
        )
    else:
        how = f"    pytest {file}      fails until the server is corrected"
    about = "\n".join(
        textwrap.wrap(
            "".join(c if c.isprintable() else " " for c in story).replace("\\", "/").replace('"""', "'''"), 116
        )
    )
    return _TEMPLATE.format(
        title=f"{promise} is broken" + (f" by the planted bug {bug}." if bug else "."),
        story=about,
        how=how,
        variable=VARIABLE,
        bug=bug or "none",
        case=case.to_json().replace("'", "\\u0027"),  # the same JSON, which cannot end the literal
        name=_word(case.promise),
        promise=promise,
    )


def file_name(case: SavedCase) -> str:
    return f"test_{_word(case.bug or case.promise)}.py"


def _plain(text: str) -> str:
    return re.sub(r"[^\w-]", "_", render)


def _word(text: str) -> str:
    return re.sub(r"\W", "_", render)

"""The line with which a host reports the answer of a status command."""

import json

from onethrone.plugins.system_files.commands_on_host import PREFIX


def answer(text: str | None, at_s: float = 1.0, took_s: float = 0.25) -> str:
    return PREFIX + json.dumps({"answer": text, "at_s": at_s, "took_s": took_s})

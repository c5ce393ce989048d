"""The histories that earlier checkers got wrong have the right answers now."""

from __future__ import annotations

from pathlib import Path

import pytest

from onethrone.checker.history import HistoryError
from tests.checker.comparison import checked, compare_file
from tests.checker.known_faults import MALFORMED, MISJUDGED
from tests.checker.referee.answers import INVALID, UNKNOWN
from tests.checker.referee.trial import JUDGES


@pytest.mark.parametrize("row", MISJUDGED)
def test_the_checkers_and_the_referee_accuse_the_guilty_and_nobody_else(row: str) -> None:
    case = MISJUDGED[row]
    verdicts = checked(case.path)
    assert compare_file(case.path)[1] == []
    assert verdicts[case.promise] == case.right
    assert {name for name in JUDGES if verdicts.get(name) == INVALID} == set(case.broken)
    assert verdicts["verdict"] == (INVALID if case.broken else UNKNOWN)  # too little happens in them to be valid


@pytest.mark.parametrize("row", MALFORMED)
def test_the_refusal_of_a_malformed_history_names_what_is_wrong(row: str, tmp_path: Path) -> None:
    with pytest.raises(HistoryError) as refused:
        checked(MALFORMED[row].write(tmp_path / "history.jsonl"))
    assert MALFORMED[row].named in str(refused.value)

"""The histories that earlier checkers got wrong have the right answers now."""

from __future__ import annotations

from pathlib import Path

import pytest

from onethrone.checker.history import HistoryError
from tests.checker.comparison import checked, compare_file
from tests.checker.known_faults import MALFORMED, WRONG_VERDICTS
from tests.checker.referee.answers import FAILED, INCONCLUSIVE
from tests.checker.referee.trial import CHECKS


@pytest.mark.parametrize("row", WRONG_VERDICTS)
def test_the_checkers_and_the_referee_blame_the_guilty_and_nobody_else(row: str) -> None:
    case = WRONG_VERDICTS[row]
    verdicts = checked(case.path)
    assert compare_file(case.path)[1] == []
    assert verdicts[case.guarantee] == case.right
    assert {name for name in CHECKS if verdicts.get(name) == FAILED} == set(case.violated)
    assert verdicts["verdict"] == (FAILED if case.violated else INCONCLUSIVE)  # too little happens in them to be valid


@pytest.mark.parametrize("row", MALFORMED)
def test_the_refusal_of_a_malformed_history_names_what_is_wrong(row: str, tmp_path: Path) -> None:
    with pytest.raises(HistoryError) as refused:
        checked(MALFORMED[row].write(tmp_path / "history.jsonl"))
    assert MALFORMED[row].named in str(refused.value)

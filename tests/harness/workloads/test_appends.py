"""The generator of contended operations, and appends by compare-and-set."""

from __future__ import annotations

import contextlib
import random
from collections import Counter
from types import SimpleNamespace
from typing import Any

import pytest

from onethrone.harness.workloads.appends import ACKNOWLEDGED_MAX, LENGTH_MAX, Appends, append_by_cas
from onethrone.harness.workloads.interface import ClientError, OperationFailed, OutcomeUnknown


def answering(answer: Any) -> Any:
    def call(*_: object) -> Any:
        if isinstance(answer, Exception):
            raise answer
        return answer

    return call


@pytest.mark.parametrize(
    ("answer", "length"), [([], ACKNOWLEDGED_MAX), (OutcomeUnknown("late"), LENGTH_MAX), (OperationFailed("no"), 200)]
)
def test_a_key_ends_before_its_list_can_grow_too_long(answer: Any, length: int) -> None:
    appends, rng, keys = Appends(), random.Random(1), dict[int, int]()
    client: Any = SimpleNamespace(append=answering(answer))
    while len(keys) < 200:
        f, invoked = appends.generate(rng)
        keys |= {invoked[1]: invoked[0]} if f == "append" else {}
        with contextlib.suppress(ClientError):
            appends.invoke(client, invoked)
    assert max(Counter(keys.values()).values()) == length


@pytest.mark.parametrize(
    ("read", "swapped", "error"),
    [
        (OutcomeUnknown("late"), True, OperationFailed),
        ((b"1", 1), False, OperationFailed),
        ((b"1", 1), OutcomeUnknown("late"), OutcomeUnknown),
    ],
)
def test_only_an_unanswered_swap_may_have_happened(read: Any, swapped: Any, error: type[Exception]) -> None:
    with pytest.raises(error):
        append_by_cas(7, 1, answering(read), answering(swapped))


def test_a_garbled_list_reaches_the_checker() -> None:
    assert append_by_cas(0, 1, answering((b"101 1\xff2 " + b"9" * 30, 3)), answering(True)) == [101, -1, -1]

"""Lost time, stalls and spinning servers (checker/facts/cpu.py).

The failover deadline is 3.2 s here, and the detection time is 0.2 s. All tests ask about the period from 10 to 20 s.
"""

from __future__ import annotations

import pytest

from onethrone.checker.facts import cpu
from onethrone.checker.loading import load
from tests.checker.history_builder import HistoryBuilder
from tests.checker.long_histories import EVERYONE, led

GAP = (frozenset(EVERYONE), 10 * 10**9, 20 * 10**9)


def shortage(builder: HistoryBuilder) -> cpu.Shortage:
    return cpu.shortage(load(builder.ops), *GAP)


def lost_and_stalled_s(builder: HistoryBuilder) -> tuple[float, float]:
    found = shortage(builder)
    return round(found.lost.length_ns / 1e9, 2), round(found.stalls.length_ns / 1e9, 2)


def on_two_cores(run_cores: float, deadline_s: float = 3.2) -> HistoryBuilder:
    """The run uses this many cores, and other programs use the rest."""
    builder, run_ns = led(bounds={"convergence_s": deadline_s}), round(run_cores * 1e10)
    use = {"span_ns": 10**10, "cores": 2, "run_ns": run_ns, "outside_ns": 2 * 10**10 - run_ns}
    builder.add("controller", "info", "cpu-use", use, at=20)
    return builder


@pytest.mark.parametrize(
    ("late_s", "stood_still", "expected"),
    [(0.14, False, (2, 0)), (0.15, False, (2, 2)), (0.14, True, (0.14, 0)), (0.15, True, (0.15, 2))],
)
def test_a_delay_of_most_of_the_detection_time_is_a_stall(late_s: float, stood_still: bool, expected: object) -> None:
    builder = led()
    builder.add("n1", "info", "starved", {"late_ns": round(late_s * 1e9), "stood_still": stood_still}, at=12)
    builder.add("n1", "info", "recovered", {}, at=14)
    assert lost_and_stalled_s(builder) == expected


@pytest.mark.parametrize(
    ("ran", "waited", "expected"),
    [
        pytest.param(0.01, 0.1, (3, 0), id="waits add up"),
        pytest.param(0.26, 0.74, (7.4, 0), id="but only to those of the slowest server"),
        pytest.param(0.24, 0.76, (7.6, 10), id="a stall"),
        pytest.param(0, 0, (0, 0), id="empty reports"),
    ],
)
def test_waits_for_a_cpu(ran: float, waited: float, expected: object) -> None:
    builder = led()
    builder.wait_for_cpu("n1 n2 n3", 5, 25, ran, waited)
    assert lost_and_stalled_s(builder) == expected


@pytest.mark.parametrize(
    ("case", "lost_s"),
    [("runaways", 1), ("unknown machine", 4), ("booting", 4), ("always busy", 4)],
)
def test_only_runaways_get_no_credit_for_the_cpu_that_they_take_from_each_other(case: str, lost_s: float) -> None:
    builder = led() if case == "unknown machine" else on_two_cores(1.9)
    if case == "booting":
        builder.stopped("n1", 9)
        builder.started("n1", 10)
    builder.wait_for_cpu("n1 n2 n3", 2 if case == "always busy" else 10, 20, ran=0.6, waited=0.4)
    assert lost_and_stalled_s(builder) == (lost_s, 0)
    assert shortage(builder).reason.code == "spinning"
    assert "less busy" not in shortage(builder).reason.message


@pytest.mark.parametrize(("deadline_s", "lost_s"), [(13, 1), (14, 4)])
def test_a_runaway_spins_for_most_of_a_deadline(deadline_s: float, lost_s: float) -> None:
    builder = on_two_cores(1.9, deadline_s)
    builder.wait_for_cpu("n1 n2 n3", 10, 20, ran=0.6, waited=0.4)
    assert lost_and_stalled_s(builder) == (lost_s, 0)


def test_a_server_that_runaways_keep_waiting_keeps_its_credit() -> None:
    builder = on_two_cores(1.9)
    builder.wait_for_cpu("n1 n2", 10, 20, ran=0.9, waited=0.1)
    builder.wait_for_cpu("n3", 10, 20, ran=0.1, waited=0.5)
    assert lost_and_stalled_s(builder) == (5, 0)


@pytest.mark.parametrize(
    ("until", "ran", "waited", "expected"),
    [
        (14, 1, 0, "n1 and n2 kept 2.0 CPU cores busy for 4.0 s of that time"),
        pytest.param(12, 1, 0, None, id="a burst"),
        pytest.param(20, 0.6, 0.1, None, id="they sleep too"),
        pytest.param(20, 0.1, 0.9, None, id="they only wait"),
    ],
)
def test_spinning_servers_are_named(until: int, ran: float, waited: float, expected: str | None) -> None:
    builder = led()
    builder.wait_for_cpu("n1 n2", 10, until, ran, waited)
    assert cpu.spinning(load(builder.ops), *GAP) == expected


@pytest.mark.parametrize(
    ("run_cores", "ran", "user", "advice"),
    [
        (0.5, 0.1, "other programs 1.5", "a less busy machine"),
        (1.8, 0.1, "Onethrone 1.5", "more cores, fewer clients"),
        (1.8, 0.4, "the servers 1.2", "more cores, fewer servers"),
    ],
)
def test_the_advice_depends_on_who_used_the_cpu(run_cores: float, ran: float, user: str, advice: str) -> None:
    builder = on_two_cores(run_cores)
    builder.wait_for_cpu("n1 n2 n3", 10, 20, ran, waited=0.3)
    reason = shortage(builder).reason
    assert (reason.code, reason.servers) == ("starved", EVERYONE)
    assert user in reason.message
    assert advice in reason.message

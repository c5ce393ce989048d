"""Who is healthy, which links work, and which faults are active: the rules of checker/facts."""

from __future__ import annotations

from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from onethrone.checker.facts.conditions import certain_majority, converged
from onethrone.checker.facts.fact import EFFECTS, View
from onethrone.checker.facts.intervals import Intervals, sweep
from onethrone.checker.facts.table import Table
from onethrone.checker.history import Op
from onethrone.checker.loading import load
from onethrone.checker.model.quorums import Quorum
from onethrone.checker.model.schema import InvalidValue
from tests.checker.history_builder import SETTINGS, partition

ISOLATE_N1 = partition("n1", "n2 n3")


class Model:
    """A history of n hosts that grows by one op a nanosecond, and what holds after its last."""

    def __init__(self, n: int = 3, started: bool = True, **run: Any) -> None:
        value = {"ensemble": {f"n{i}": {"sid": i} for i in range(1, n + 1)}, "settings": SETTINGS} | run
        self.ops = [Op(0, 0, "controller", "info", "run", value)]
        for host in self.table.run.ensemble if started else ():
            self.start(host)

    def __call__(self, process: str, type: Any, f: str, value: Any) -> None:
        self.ops.append(Op(self.now, self.now, process, type, f, value))

    def start(self, host: str) -> None:
        """It starts and reports that it looks for a leader."""
        self(host, "info", "started", {})
        self(host, "info", "state", {"role": "LOOKING", "phase": "election"})

    def fault(self, type: Any, step: str, effects: Any, name: str = "f1") -> None:
        self("nemesis", type, "fault", {"fault": name, "step": step, "effects": effects, "evidence": {"n1": {}}})

    @property
    def now(self) -> int:
        return len(self.ops)

    @property
    def table(self) -> Table:
        return load(self.ops)

    @property
    def majority(self) -> str | None:
        """The one that is certain to be apart."""
        majority = certain_majority(self.table).at(self.now)
        return None if majority is None or majority.gray else " ".join(sorted(majority.hosts))

    def effects(self, view: View) -> set[tuple[str, str, str]]:
        return {fact[:3] for fact, extent in self.table.rows(*EFFECTS) if self.now in extent.seen(view)}

    def active_faults(self) -> list[dict[str, Any]]:
        return [fault.fields(self.now) for fault in self.table.faults_at(self.now)]


SPANS = st.lists(st.tuples(st.integers(0, 12), st.integers(0, 12)), max_size=4)


def instants(spans: Any) -> set[int]:
    return {time for span in spans for time in range(*span)}


@given(SPANS, SPANS)
def test_intervals_are_sets_of_instants(one: Any, other: Any) -> None:
    a, b = Intervals(one), Intervals(other)
    assert instants(a | b) == instants(one) | instants(other)
    assert instants(a - b) == instants(one) - instants(other)
    assert instants(a & b) == instants(one) & instants(other)
    assert sweep({"a": a, "b": b}, len).where(lambda count: count == 2).spans == (a & b).spans
    assert [a.after(length) for length in range(a.length_ns)] == sorted(instants(one))


def test_an_ok_without_evidence_makes_nothing_sure() -> None:
    model = Model()
    model("nemesis", "ok", "partition", {"fault": "f1", "step": "start", "effects": ISOLATE_N1})
    assert (model.majority, model.effects("sure"), len(model.effects("may"))) == (None, set(), 4)


def test_the_search_for_majorities_ends_in_a_large_ensemble() -> None:
    model = Model(61)
    model.fault("ok", "start", [{"drops": {f"n{n}": [f"n{n + 1}"] for n in range(1, 61, 2)}}])
    assert certain_majority(model.table).at(model.now) is not None


def test_a_majority_must_have_a_leader_only_while_the_fault_is_surely_there_or_surely_over() -> None:
    model = Model()
    seen = [model.majority]
    for type, step in [("invoke", "start"), ("ok", "start"), ("invoke", "stop"), ("ok", "stop")]:
        model.fault(type, step, ISOLATE_N1)
        seen.append(model.majority)
    assert seen == ["n1 n2 n3", None, "n2 n3", None, "n1 n2 n3"]


@pytest.mark.parametrize(("type", "after"), [("ok", "n2 n3"), ("fail", "n1 n2 n3"), ("info", None), ("invoke", None)])
def test_the_answer_to_a_start_says_what_is_known(type: Any, after: str | None) -> None:
    model = Model()
    model.fault("invoke", "start", ISOLATE_N1)
    model.fault(type, "start", ISOLATE_N1)
    assert model.majority == after


@pytest.mark.parametrize(("type", "after"), [("ok", "n1 n2 n3"), ("fail", "n2 n3"), ("info", None)])
def test_the_answer_to_a_stop_says_what_is_known(type: Any, after: str | None) -> None:
    model = Model()
    model.fault("ok", "start", ISOLATE_N1)
    model.fault("invoke", "stop", [])
    model.fault(type, "stop", [])
    assert model.majority == after
    if type == "info":
        model.fault("ok", "stop", [])
        assert model.majority == "n1 n2 n3"


def test_a_toggle_of_a_flap_keeps_sure_what_both_states_share() -> None:
    model = Model()
    model.fault("ok", "start", ISOLATE_N1)
    model.fault("invoke", "change", partition("n1", "n2", "n3"))
    assert ("drops", "n1", "n2") in model.effects("sure")
    assert ("drops", "n2", "n3") not in model.effects("sure")
    assert ("drops", "n2", "n3") in model.effects("may")
    model.fault("ok", "change", partition("n1", "n2", "n3"))
    assert model.majority is None
    model.fault("ok", "change", [])
    assert model.majority == "n1 n2 n3"
    assert [fault["fault"] for fault in model.active_faults()] == ["f1"]
    model.fault("ok", "stop", [])
    assert model.active_faults() == []


def test_what_was_verified_counts_not_what_was_asked() -> None:
    model = Model()
    model.fault("invoke", "start", ISOLATE_N1)
    model.fault("ok", "start", [])
    assert model.majority == "n1 n2 n3"


def test_overlapping_faults_hold_each_on_its_own() -> None:
    model = Model()
    model.fault("ok", "start", ISOLATE_N1, "f1")
    model.fault("ok", "start", ISOLATE_N1, "f2")
    model.fault("ok", "stop", [], "f1")
    assert model.majority == "n2 n3"
    model.fault("ok", "stop", [], "f2")
    assert model.majority == "n1 n2 n3"


@pytest.mark.parametrize(
    ("effects", "after"),
    [
        ([{"down": ["n1"]}], "n2 n3"),
        ([{"paused": ["n1"]}], "n2 n3"),
        ([{"clock": ["n1"]}], None),  # it still talks
        ([{"clock": ["n1"]}, *ISOLATE_N1], "n2 n3"),
        ([{"disk": ["n1"]}], None),
        ([{"drops": {"n1": ["n2", "n3"]}}], None),  # one way: neither together nor apart
        ([{"drops": {"n1": ["n2"], "n2": ["n1"]}}], None),  # n3 is a bridge
        ([{"degraded": {"n2": ["n3"]}}], None),
        ([{"degraded": {"n1": ["n3"]}}, *ISOLATE_N1], "n2 n3"),
        ([{"degraded": {"n2": {"n3": 30}}}], None),
        (partition("n1", "n2", "n3"), None),
        ([{"gremlins": ["n1"]}], None),  # nobody knows what they do
        ([], "n1 n2 n3"),
        (None, None),
    ],
)
def test_effects_decide_who_must_have_a_leader(effects: Any, after: str | None) -> None:
    model = Model()
    model.fault("ok", "start", effects)
    assert model.majority == after


def test_a_clock_that_runs_ordinarily_again_after_a_jump_disturbs_nobody() -> None:
    model = Model()
    value = {"fault": "f1", "step": "start", "effects": [{"clock": ["n1"]}], "runs_ordinarily": True}
    model("nemesis", "ok", "clock", value)
    assert model.majority == "n1 n2 n3"


def test_a_killed_server_is_up_again_when_it_says_so() -> None:
    model = Model()
    model.fault("ok", "start", [{"down": ["n1"]}])
    assert model.majority == "n2 n3"
    model.fault("invoke", "stop", [])
    assert model.majority == "n2 n3"  # the others must not wait for it
    model.start("n1")
    model.fault("ok", "stop", [])
    assert model.majority == "n1 n2 n3"


@pytest.mark.parametrize("started", [True, False])
def test_a_server_that_is_up_before_the_others_of_its_kill_has_reported_its_state(started: bool) -> None:
    model = Model()
    model.fault("ok", "start", [{"down": ["n1", "n2"]}])
    model.fault("invoke", "stop", [])
    if started:
        model("n1", "info", "started", {})
    model("n1", "info", "state", {"role": "LOOKING"})
    model.start("n2")
    model.fault("ok", "stop", [])
    assert model.majority == "n1 n2 n3"


def test_a_started_report_ends_a_kill_that_is_never_stopped() -> None:
    model = Model()
    model.fault("ok", "start", [{"down": ["n1"]}])
    model.start("n1")
    model.fault("ok", "start", [], "f2")
    assert model.majority == "n1 n2 n3"


def test_a_server_that_stopped_by_itself_is_down() -> None:
    model = Model()
    model("n2", "info", "stopped", {"how": "exit", "code": 13})
    assert model.majority == "n1 n3"


def test_a_late_state_report_does_not_raise_the_dead() -> None:
    model = Model()
    model("n2", "info", "stopped", {"how": "signal", "code": 9})
    model("n2", "info", "state", {"role": "LOOKING"})
    assert model.majority == "n1 n3"


def test_a_host_that_healed_itself_is_no_longer_certainly_partitioned() -> None:
    model = Model()
    model.fault("ok", "start", ISOLATE_N1)
    model("n1", "info", "healed", {"faults": ["f1"]})
    assert ("drops", "n1", "n2") not in model.effects("sure")
    assert ("drops", "n2", "n1") in model.effects("sure")
    assert model.majority is None
    model.fault("ok", "stop", [])
    assert model.majority == "n1 n2 n3"


def test_observers_need_no_leader_and_hinder_nobody() -> None:
    ensemble = {"n1": {"sid": 1}, "n2": {"sid": 2}, "n3": {"sid": 3}, "n4": {"sid": 4, "role": "observer"}}
    model = Model(ensemble=ensemble)
    model.fault("ok", "start", [{"drops": {"n4": ["n1"]}}])
    assert model.majority == "n1 n2 n3"


def test_hierarchical_quorums_decide_who_is_a_majority() -> None:
    groups = {"kind": "hierarchical", "groups": {"a": [1, 2, 3], "b": [4, 5, 6], "c": [7, 8, 9]}}
    model = Model(9, quorum=groups)
    model.fault("ok", "start", partition("n1 n2 n4 n5", "n3 n6 n7 n8 n9"))
    assert model.majority == "n1 n2 n4 n5"


def test_a_quorum_is_more_than_half_of_distinct_voters() -> None:
    quorum = Quorum({1, 2, 3, 4})
    assert not quorum.is_quorum([1, 2])
    assert not quorum.is_quorum([1, 1, 1, 2, 9])
    assert not quorum.is_quorum([])
    assert quorum.is_quorum([4, 2, 1])


def test_groups_and_weights() -> None:
    """The examples of QuorumHierarchical: two of three in two of three groups; a group without weight is left out."""
    quorum = Quorum(range(1, 10), [{1, 2, 3}, {4, 5, 6}, {7, 8, 9}], {7: 0, 8: 0, 9: 0})
    assert quorum.is_quorum([1, 2, 4, 5])
    assert not quorum.is_quorum([1, 2, 7, 8, 9])
    heavy = Quorum({1, 2, 3}, [{1, 2, 3}], {1: 3})
    assert heavy.is_quorum([1])
    assert not heavy.is_quorum([2, 3])


@pytest.mark.parametrize(
    ("run", "message"),
    [
        ({"schema": 2}, "unknown schema version 2"),
        ({"ensemble": {"a": {"sid": 1}, "b": {"sid": 1}}}, "two servers in the ensemble have the same sid"),
        ({"ensemble": {"a": {"sid": 1, "role": "observer"}}}, "no participant"),
        (
            {"quorum": {"kind": "hierarchical", "groups": {"a": [1, 2]}}},
            "every participant must be in exactly one group",
        ),
        ({"settings": SETTINGS | {"tick_ms": 0}}, "settings.tick_ms must be greater than 0"),
        ({"settings": {"tick_ms": 100}}, "settings.init_limit must be greater than 0"),
        ({"settings": {}, "bounds": {"convergence_s": 3.0}}, "settings.tick_ms must be greater than 0"),
        ({"settings": SETTINGS | {"max_notification_interval_ms": -1}}, "max_notification_interval_ms"),
        ({"bounds": {"convergence_s": -1}}, "bounds.convergence_s"),
        ({"bounds": {"stepping_down_s": 1e300}}, "bounds.stepping_down_s"),
        ({"quorum": {"weights": {"1": -1}}}, "quorum.weights"),
        (
            {"quorum": {"kind": "hierarchical", "groups": {"a": [1, 2, 3]}, "weights": {"1": 0, "2": 0, "3": 0}}},
            "quorum.weights: all weights are 0",
        ),
        ({"unjudged": ["durabillity"]}, "unjudged: unknown guarantee 'durabillity'"),
        ({"ensemble": {"controller": {"sid": 1}}}, "a host cannot be named 'controller'"),
        ({"ensemble": {"nemesis": {"sid": 1}}}, "a host cannot be named 'nemesis'"),
    ],
)
def test_a_run_that_is_malformed_is_refused(run: dict[str, Any], message: str) -> None:
    with pytest.raises(InvalidValue, match=message):
        Model(**run)


def test_a_server_that_cannot_say_that_it_started_is_up_when_its_last_kill_is_over() -> None:
    """A ZooKeeper server reports no `started`; overlapping kills end with the last one."""
    model = Model(started=False)
    for host in ("n1", "n2", "n3"):
        model(host, "info", "state", {"role": "LOOKING"})
    model.fault("ok", "start", [{"down": ["n1"]}], "f1")
    model.fault("ok", "start", [{"down": ["n1"]}], "f2")
    model("n1", "info", "stopped", {"how": "signal", "code": 9})
    model.fault("ok", "stop", [], "f1")
    assert model.majority == "n2 n3"
    model.fault("ok", "stop", [], "f2")
    model("n1", "info", "state", {"role": "LOOKING"})
    assert model.majority == "n1 n2 n3"


def test_a_server_is_healthy_from_its_first_report_not_from_its_start() -> None:
    """A JVM boots for up to ten seconds on a loaded machine before it can look for a leader."""
    model = Model()
    model("n1", "info", "started", {})
    assert model.majority == "n2 n3"
    model("n1", "info", "state", {"role": "LOOKING"})
    assert model.majority == "n1 n2 n3"


def test_a_server_that_was_only_perhaps_killed_keeps_its_state() -> None:
    model = Model()
    model.fault("invoke", "start", [{"down": ["n1"]}])
    model.fault("info", "start", [{"down": ["n1"]}])
    model.fault("invoke", "stop", [])
    model.fault("ok", "stop", [])
    assert model.majority == "n1 n2 n3"


def test_no_server_is_healthy_under_an_effect_that_nobody_knows() -> None:
    model = Model()
    model.fault("invoke", "start", [{"gremlins": ["n1"]}])
    assert model.table.hosts("unknown") == ["n1", "n2", "n3"]


FOLLOWER = {"role": "FOLLOWING", "phase": "broadcast", "leader": 3, "epoch": 2}


@pytest.mark.parametrize(
    ("reported", "follows"),
    [
        (FOLLOWER, True),
        ({"role": "FOLLOWING"}, True),
        ({k: v for k, v in FOLLOWER.items() if k != "epoch"}, True),
        ({k: v for k, v in FOLLOWER.items() if k != "leader"}, True),
        ({k: v for k, v in FOLLOWER.items() if k != "phase"}, True),
        (FOLLOWER | {"epoch": 1}, False),
        (FOLLOWER | {"leader": 2}, False),
        (FOLLOWER | {"phase": "synchronization"}, False),
        ({"role": "LOOKING"}, False),
    ],
)
def test_what_a_follower_does_not_say_differs_from_nothing(reported: dict[str, Any], follows: bool) -> None:
    model = Model()
    model("n3", "info", "state", {"role": "LEADING", "phase": "broadcast", "epoch": 2, "established": True})
    model("n2", "info", "state", FOLLOWER)
    model("n1", "info", "state", reported)
    assert (model.now in converged(model.table, "sure", "sure")) is follows


def test_a_start_that_failed_undoes_nothing_of_an_earlier_one_whose_outcome_is_unknown() -> None:
    model = Model()
    for type in ("invoke", "info", "invoke", "fail"):
        model.fault(type, "start", ISOLATE_N1)
    assert model.majority is None


@pytest.mark.parametrize("answer", ["fail", "info"])
def test_a_server_that_started_stays_up_whatever_becomes_of_the_stop_of_its_fault(answer: Any) -> None:
    model = Model()
    model.fault("invoke", "start", [{"down": ["n1"]}])
    model.fault("ok", "start", [{"down": ["n1"]}])
    model.fault("invoke", "stop", [])
    model.start("n1")
    model.fault(answer, "stop", [])
    assert model.effects("may") == model.effects("sure") == set()
    assert model.majority == "n1 n2 n3"


def test_a_fault_that_did_not_happen_is_active_for_nobody() -> None:
    model = Model()
    model.fault("invoke", "start", ISOLATE_N1)
    assert [fault["fault"] for fault in model.active_faults()] == ["f1"]
    model.fault("fail", "start", ISOLATE_N1)
    assert model.active_faults() == []


def test_a_violation_says_whether_a_fault_was_surely_active() -> None:
    model = Model()
    surely = []
    for type, step in [("invoke", "start"), ("ok", "start"), ("invoke", "stop"), ("fail", "stop"), ("info", "stop")]:
        model.fault(type, step, ISOLATE_N1)
        surely += [fault["surely"] for fault in model.active_faults()]
    assert surely == [False, True, False, True, False]
    model.fault("ok", "stop", [])
    assert model.active_faults() == []


@pytest.mark.parametrize(
    ("effect", "expected"),
    [
        ({"down": {"n1": []}}, "'down' takes a list of hosts"),
        ({"drops": ["n1"]}, "'drops' takes an object of host -> list of hosts"),
        ({"drops": {"n1": "n2"}}, "'drops' takes an object of host -> list of hosts"),
        ({"down": ["n7"]}, "'n7' is not a host"),
        ({"down": [["n1"]]}, r"\['n1'\] is not a host"),
        ({"degraded": {"n7": ["n1"]}}, "'n7' is not a host"),
    ],
)
def test_effects_that_are_malformed_are_refused(effect: dict[str, Any], expected: str) -> None:
    model = Model()
    model.fault("ok", "start", [effect])
    with pytest.raises(InvalidValue, match=expected):
        load(model.ops)

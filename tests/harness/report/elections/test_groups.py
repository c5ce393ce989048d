"""The report of a run with many groups: each has its own leaders, and none explains what another did."""

from __future__ import annotations

from pathlib import Path

import pytest
from click.testing import CliRunner

from onethrone.checker.conclusions.group_results import GroupVerdict
from onethrone.checker.verdict import check
from onethrone.harness.cli.report import report
from onethrone.harness.report.build import build
from onethrone.harness.report.elections.groups import BARS_MAX, ELECTIONS_MAX, GROUPS_MAX, histories_of
from onethrone.harness.report.outputs.page import render
from onethrone.harness.report.view import RunView
from tests.checker.history_builder import HistoryBuilder, good, partition
from tests.checker.many_groups import HOSTS, with_groups
from tests.support.group_histories import led, together
from tests.support.verdicts import verdict_with


def view_of(builder: HistoryBuilder, folder: Path, group: str | None = None) -> RunView:
    history = builder.write(folder / "history.jsonl")
    return build(history, check(history), group)


def test_each_group_has_its_own_leaders_until_they_step_down_or_die(tmp_path: Path) -> None:
    users = led(("n2", 1, 2.0), ("n3", 2, 5.0))
    users.state("n2", at=4.0)
    builder = together(orders=led(("n1", 1, 1.0)), users=users)
    builder.stopped("n1", at=8.0)
    builder.fault("f1", "host-kill", [{"down": ["n3"]}], begin=8.98, hosts=["n3"])
    view = view_of(builder, tmp_path, "orders")
    rows = {row["key"]: row for row in view.groups}
    bars = {name: [tuple(bar.values()) for bar in row["bars"]] for name, row in rows.items()}
    assert bars == {"orders": [("n1", 1, 10, 70)], "users": [("n2", 1, 20, 20), ("n3", 2, 50, 40)]}
    assert [row.why for row in view.group_elections["users"].changes.rows] == [
        "",
        "n2 stepped down, with no fault to explain it.",
        "n3 was killed (host crash f1).",
    ]


def test_the_timeline_shows_the_violation_at_the_top_and_other_groups_are_explained_too(tmp_path: Path) -> None:
    """`late` violates a guarantee first, but safety comes before liveness."""
    twice = led(("n1", 1, 1.0), ("n2", 1, 8.0))
    twice.state("n3", at=3.0)
    twice.follow("n3", "n1", 1, at=4.0)
    builder = together(late=led(("n2", 1, 6.0)), twice=twice)

    def cause(view: RunView) -> str:
        (waited,) = (card for card in view.findings.violated if card.guarantee == "convergence")
        return str(waited.rows[0].explanation.why)

    view = view_of(builder, tmp_path)
    assert [row["key"] for row in view.groups] == ["twice", "late"]
    assert "did not agree on a leader" in cause(view)
    violations = [row for row in view.data["violations"] if row["level"] == "failure"]
    assert {row["guarantee"] for row in violations if row["g"] == 0} == {"unique-leader"}

    assert cause(view_of(builder, tmp_path, "late")) == cause(view)


def test_a_lost_value_is_not_explained_by_a_group_that_may_never_have_held_it(tmp_path: Path) -> None:
    builder = together(orders=good(), users=good())
    builder.drop("read-all", at=8.1)
    builder.drop("read-all", at=8.1 + 0.01)
    builder.read_all("n1", [[2, 5]], at=8.1)
    assert "is the leader" not in str(view_of(builder, tmp_path).opening)


def test_the_majority_is_that_of_the_members(tmp_path: Path) -> None:
    """As in a real run, the controller makes the group when it receives the first report, which is older."""
    builder = with_groups({"orders": HOSTS}, HistoryBuilder(5), {})
    builder.add("controller", "info", "group", {"group": "orders", "members": HOSTS}, at=0.05).time = 200_000_000
    builder.fault("f1", "partition", partition("n1 n2", "n3 n4 n5"), begin=1.0)
    builder.end(at=2.0)
    assert view_of(builder, tmp_path).data["connectivity"]["majority"][-1][1] == [0, 1]


@pytest.mark.slow
def test_many_groups_with_many_elections_make_a_bounded_page(tmp_path: Path) -> None:
    groups = {f"s{number}": ["n1"] for number in range(GROUPS_MAX + 1)}
    builder = HistoryBuilder(1)
    for epoch in range(1, 31):
        builder.state("n1", "LEADING", "broadcast", at=epoch, epoch=epoch, established=True)
    history = with_groups(groups, builder).write(tmp_path / "history.jsonl")
    verdict = verdict_with()
    verdict.groups = dict.fromkeys(groups, GroupVerdict(True, [], 30, 0.0, 0.0))
    view = build(history, verdict)
    assert len(view.on_timeline) == GROUPS_MAX
    page = render(view, "")
    assert page.count('<details class="group">') == GROUPS_MAX
    assert BARS_MAX / 2 < page.count("n1 is the leader of epoch") <= BARS_MAX
    assert ELECTIONS_MAX <= page.count("<b><bdi>n1</bdi></b>, epoch") <= ELECTIONS_MAX + 30
    assert "200 of 201 groups" in page
    assert "5 most notable of 30 elections" in page
    assert len(page) < 1_500_000


def test_the_timeline_has_the_groups_whose_ops_fit(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    builder = together(a=good(), b=good(), c=good())
    assert list(view_of(builder, tmp_path).on_timeline) == ["a", "b", "c"]
    ((_, ops),) = histories_of(tmp_path / "history.jsonl", ["b"])
    monkeypatch.setattr("onethrone.harness.report.elections.groups.OPS_MAX", len(ops))
    view = view_of(builder, tmp_path)
    assert list(view.on_timeline) == ["a", "b"]
    assert "The timeline can show 2 groups" in render(view, "")


def test_another_group_is_drawn_as_it_would_be_on_its_own_page(tmp_path: Path) -> None:
    builder = together(orders=led(("n1", 1, 1.0)), users=led(("n2", 1, 2.0), ("n3", 2, 5.0)))
    builder.fault("f1", "partition", partition("n3", "n1 n2"), begin=6.0)
    (other,) = view_of(builder, tmp_path, "orders").data["groups"]
    own = view_of(builder, tmp_path, "users").data
    for key in ("members", "leaderships", "outages", "connectivity"):
        assert other[key] == own[key], key
    assert [lane["s"] for lane in other["lanes"]] == [lane["s"] for lane in own["lanes"]]


def test_you_choose_the_group_of_the_timeline(tmp_path: Path) -> None:
    together(orders=good(), users=good()).write(tmp_path / "history.jsonl")

    def error(*arguments: str) -> str:
        return str(CliRunner().invoke(report, [str(tmp_path), "--group", *arguments]).exception or "")

    assert error("users") == ""
    assert '<option value="0">group users<' in (tmp_path / "report.html").read_text()
    assert "this run has no group 'nobody'" in error("nobody")
    assert "--group works only with --to html" in error("users", "--to", "md")

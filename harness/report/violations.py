"""What was promised, what broke, and what led there: the part of the report that is read first."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from onethrone.checker.catalog import rank
from onethrone.checker.plural import plural
from onethrone.checker.schema import BOUND_MAX_S
from onethrone.checker.summary import LABELS, label
from onethrone.harness.report.faults import FaultRow
from onethrone.harness.report.formatting import mapping, stat, texts, visible, whole
from onethrone.harness.report.lanes import Reign

VIOLATIONS_MAX = 100
NAMED_MAX = 9
"""Maximum number of hosts that are named of a fault."""
LED_MAX = 10
"""Maximum number of events in the list of what led to a violation: before it, and as many again within its span."""

PROMISES = {
    "unique-leader": "In each epoch at most one server is ever an established leader.",
    "epochs": "On each server the accepted and the current epoch never fall, and current never exceeds accepted.",
    "votes": "A server grants each epoch to one leader, and never forgets that it did.",
    "stored": "The disk of a server that died holds every epoch and the last vote that it had reported.",
    "leader-history": "A leader's history is at least as good as that of some quorum.",
    "durability": "Every value that was acknowledged or read is in every final read.",
    "evidence": "Every established leader shows a quorum of distinct votes and a quorum of epoch acks.",
    "convergence": "A majority that is up, unpaused and fully connected has one established leader within the bound.",
    "stepping-down": "A leader that lost its quorum stops leading within its bound.",
    "partial-connectivity": "Reported, not judged: how long partly connected majorities went without a leader.",
}

MEANS = {
    "unique-leader": "two leaders in one epoch",
    "epochs": "a server's epochs out of order",
    "votes": "a vote granted twice or forgotten",
    "stored": "an epoch or a vote missing from disk",
    "leader-history": "a leader with an outdated history",
    "durability": "lost or phantom writes",
    "evidence": "a leader without a quorum",
    "convergence": "a healthy majority without a common leader",
    "stepping-down": "a leader that outlasted its quorum",
}
"""What it means that a promise is broken, for the title."""

SPANS = {
    "convergence": ("no common leader", "{who} are a healthy majority without a common leader from here on"),
    "stepping-down": ("a leader without a quorum", "{who} leads without a quorum from here on"),
}
"""Of a promise about liveness: what lasts during its violation, and how the violation begins."""

FORMULA_0_1 = {"convergence": "3 * init_limit * tick + sync_limit * tick + max_notification_interval + 1 s"}
"""The bound of `convergence` where a history states none, as `checker.promises.convergence` has it (held by a test)."""

Judged = Mapping[str, Any]
"""What results.json holds, `checker.verdict.Verdict.to_dict`."""


def sentence(verdict: Judged) -> dict[str, Any]:
    valid = verdict.get("valid")
    word = ("valid" if valid else "invalid") if isinstance(valid, bool) else "unknown"
    summary = str(verdict.get("summary") or f"The verdict is {word}.")
    return {
        "word": word,
        "sentence": visible(summary),
        "headline": visible(str(verdict.get("headline") or summary)),
        "details": visible(str(verdict.get("details") or "")),
        "names_first": word == "invalid" and bool(verdict.get("headline")),
        "reasons": [visible(str(reason)) for reason in verdict.get("reasons") or []],
    }


def promise(result: dict[str, Any], why: dict[str, str]) -> dict[str, Any]:
    """`why`: by promise, its bound in words, or why it is not judged."""
    valid = result.get("valid")
    name = str(result.get("name"))
    figures = dict(mapping(result.get("stats")))
    account = {f"{state}_s": length_s for state, length_s in mapping(figures.pop("account_s", None)).items()}
    stats = [
        (visible(label(name, k)), stat(k, v)[1]) if k in LABELS else stat(k, v)
        for k, v in (figures | account).items()
        if v is not None
    ]
    unknown = "not tested" if result.get("tested") is False and name != "convergence" else "unknown"
    judged = result.get("judged", True) is not False
    words = visible(why.get(name, ""))
    if words and judged:
        stats.append(("the bound is", words))
    return {
        "name": visible(name),
        "says": PROMISES.get(name, ""),
        "word": ("held" if valid else "broken") if isinstance(valid, bool) else unknown,
        "violations": len(result.get("violations") or []) + (whole(result.get("more_violations")) or 0),
        "judged": judged,
        "stats": stats,
        "reasons": [
            *([f"not judged: {words}"] if words and not judged else []),
            *(visible(str(reason)) for reason in result.get("reasons") or []),
        ],
    }


def violations_of(results: list[dict[str, Any]], proofs: set[int], faults: dict[str, FaultRow]) -> list[dict[str, Any]]:
    """One row a violation, safety first, then by time.

    `since` and `until` are the span of a violation of liveness, in nanoseconds; None elsewhere, and in results.json of
    versions that did not write it.
    """
    rows: list[dict[str, Any]] = []
    for result in results:
        for violation in (result.get("violations") or [])[:VIOLATIONS_MAX]:
            span = (whole(violation.get("since")), whole(violation.get("until")))
            named = violation.get("faults") or []
            rows.append(
                {
                    "promise": visible(str(violation.get("promise") or result.get("name"))),
                    "message": visible(str(violation.get("message") or "")),
                    "code": visible(str(violation.get("code") or "")),
                    "group": violation.get("group"),
                    "recovered": "recovered_s" in mapping(violation.get("numbers")),
                    "time": whole(violation.get("time")),
                    "since": span[0] if None not in span else None,
                    "until": span[1] if None not in span else None,
                    "bound_ns": _bound_ns(violation),
                    "undelivered": None,
                    "servers": [visible(str(s)) for s in violation.get("servers") or []],
                    "faults": [_named(fault, faults) for fault in named],
                    "ops": [{"index": i, "shown": i in proofs} for i in violation.get("ops") or []],
                }
            )
    rows.sort(key=lambda row: (rank(row["promise"]), row["time"] is None, row["time"] or 0))
    for number, row in enumerate(rows, 1):
        row["number"] = number
    return rows


def _bound_ns(violation: dict[str, Any]) -> int:
    """Of a violation of liveness.  Older results do not state it, and had no excuses that put off its `time`."""
    bound_s = mapping(violation.get("numbers")).get("bound_s")
    if isinstance(bound_s, int | float) and 0 <= bound_s <= BOUND_MAX_S:
        return round(bound_s * 1e9)
    return (whole(violation.get("time")) or 0) - (whole(violation.get("since")) or 0)


def broken(violations: list[dict[str, Any]], promises: list[dict[str, Any]]) -> list[dict[str, Any]]:
    """The broken promises, safety first, each with its violations."""
    by_name = {promise["name"]: promise for promise in promises}
    groups: dict[str, dict[str, Any]] = {}
    for violation in violations:
        name = violation["promise"]
        promise = by_name.get(name, {"says": "", "violations": 0})
        group = groups.setdefault(
            name, {"promise": name, "says": promise["says"], "all": promise["violations"], "violations": []}
        )
        group["violations"].append(violation)
    for name, group in groups.items():
        group["means"] = MEANS.get(name, "")
        group["all"] = max(group["all"], len(group["violations"]))
    return list(groups.values())


def _named(fault: Any, faults: dict[str, FaultRow]) -> dict[str, Any]:
    """A fault in force, as a violation names it: by an object {"fault", "f", "surely", ...}, or by its id alone."""
    named = fault if isinstance(fault, dict) else {"fault": fault}
    name = str(named.get("fault"))
    known = faults.get(name)
    return {
        "id": visible(name),
        "kind": visible(known.kind if known else str(named.get("f") or "")),
        "hosts": [visible(host) for host in (known.hosts if known else texts(named.get("hosts")))][:NAMED_MAX],
        "cut_off": visible(known.cut_off()) if known else "",
        "known": known is not None,
        "surely": named.get("surely", True) is not False,
    }


# ---- what led there ------------------------------------------------------------------------------------------------


def led_to(violation: Mapping[str, Any], reigns: Sequence[Reign], faults: Iterable[FaultRow]) -> list[dict[str, Any]]:
    """The last events before a violation: who was established, who led no more, which faults came and went.

    Of a violation with a span the list also has the events within it, and marks its beginning, the end of the bound,
    and its end (`mark`).  In order; `at` is in nanoseconds, `fault` the id of the fault or None.
    Of lost values it has the events around the first one's commit.
    """
    if violation["time"] is None:
        return []
    since, until = violation["since"], violation["until"]
    end = violation["time"] if until is None else until
    events: list[dict[str, Any]] = []

    def tell(at: int | None, text: str, fault: str | None = None, mark: bool = False) -> None:
        if at is not None and at <= end:
            events.append({"at": at, "text": visible(text), "fault": fault and visible(fault), "mark": mark})

    for reign in reigns:
        epoch = f"epoch {reign.epoch}" if reign.epoch >= 0 else "an unknown epoch"
        acks = f", with the epoch acks of servers {', '.join(reign.acks)}" if reign.acks else ""
        tell(reign.since, f"{reign.host} is established as the leader of {epoch}{acks}")
        tell(reign.until, f"{reign.host} leads {epoch} no more: {reign.ended_by or 'it says not why'}")
    for fault in faults:
        if fault.happened:
            sure = "" if fault.outcome == "verified" else ", not verified"
            tell(fault.asked if fault.began is None else fault.began, f"begins{sure}: {fault.says()}", fault.id)
            tell(fault.undone, f"is over: {fault.name()}", fault.id)
    events.sort(key=lambda row: row["at"])
    if (committed := violation["committed"]) is not None:
        place = sum(row["at"] <= committed for row in events)
        events[:] = events[max(0, place - LED_MAX // 2) : place + LED_MAX]
        tell(committed, "the first lost value is committed", mark=True)
        tell(end, "the final read does not return it", mark=True)
        return sorted(events, key=lambda row: row["at"])
    if since is None:
        return events[-LED_MAX:]
    within = [row for row in events if row["at"] > since]
    shown = [row for row in events if row["at"] <= since][-LED_MAX:] + within[:LED_MAX]
    events.clear()
    _, begins = SPANS.get(violation["promise"], ("", "the bound begins to run"))
    tell(since, begins.format(who=", ".join(violation["servers"])), mark=True)
    tell(violation["time"], f"the bound of {violation['bound_ns'] / 1e9:.3g} s runs out", mark=True)
    if len(within) > LED_MAX:
        tell(within[LED_MAX]["at"], f"{plural(len(within) - LED_MAX, 'more event')} from here on", mark=True)
    tell(end, f"after {(end - since) / 1e9:.3g} s, {_ending(violation, reigns)}", mark=True)
    return sorted(shown + events, key=lambda row: row["at"])


def _ending(violation: Mapping[str, Any], reigns: Sequence[Reign]) -> str:
    """How the span of a violation ends.  That is often no recovery: the faults changed, or the run was over."""
    if violation["promise"] == "convergence":
        if violation["recovered"]:
            return "they have a common leader"
        return "they still have no common leader; the measurement stops because the majority changes or the run ends"
    for reign in reigns:
        lasts = reign.until is None or reign.until > violation["until"]
        if lasts and reign.host in violation["servers"] and reign.since <= violation["time"]:
            return f"{reign.host} is still leading when the measurement stops"
    return "the measurement stops"

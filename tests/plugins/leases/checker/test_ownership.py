"""Work is compared with who held the lock. The lease is 10 s, and a unit of work takes 0.2 s."""

from __future__ import annotations

import pytest

from onethrone.checker.live.certain_failures import certain_failures
from onethrone.checker.loading import load_record, tabulate
from onethrone.harness.report.next_steps import known_finding
from onethrone.harness.results.timeline.timeline import Timeline
from onethrone.plugins.leases.checker import mutual_exclusion, ownership
from onethrone.plugins.leases.report.verdict_wording import wording
from tests.checker.lock_builder import LockHistoryBuilder

WITHOUT_LOCK, NOT_RENEWED = "work-without-lock", "lock-not-renewed"


def check(builder, at=100, **fields):
    record = load_record(builder.finish(at, **fields).ops)
    return mutual_exclusion.check(tabulate(record, record.run))


def outcome(builder, at=100, **fields):
    """The failures as (code, host), then the codes of the warnings and of the inconclusive reasons."""
    result = check(builder, at, **fields)
    failures = [(one.code, *one.servers) for one in result.violations]
    return [*failures, *(one.code for one in [*result.warnings, *result.inconclusive])]


def confirmed(**terms):
    """n4 leads until 25 s and hands over to n2, once the caller adds it. A first fault hits n3 at 10 s."""
    builder = LockHistoryBuilder(**terms)
    builder.leads("n4", 1, 25)
    builder.kill("n3", 10, 11)
    return builder


def ends(how, works_until, builder=None, **terms):
    """n2's tenure ends at 50 s."""
    builder = builder or confirmed(**terms)
    builder.holds("n2", 29.9, 50, how)
    builder.works("n2", 30, works_until, lead=True)
    return builder


def one_more_line(how, at, builder=None, **terms):
    builder = ends(how, 49, builder, **terms)
    builder.report_work("n2", at, at - 49)
    return builder


# ---- after the end of a tenure ----


@pytest.mark.parametrize(
    ("how", "in_time", "late"), [("released", 50.03, 50.051), ("expired", 50.23, 50.25), ("lost", 60.23, 60.25)]
)
def test_one_line_after_the_deadline_fails(how, in_time, late):
    assert (WITHOUT_LOCK, "n2") not in outcome(one_more_line(how, in_time))
    assert outcome(one_more_line(how, late)) == [(WITHOUT_LOCK, "n2")]


def test_the_finding_names_the_key_and_the_ops():
    builder = one_more_line("released", 50.06)
    (finding,) = check(builder).violations
    assert '"leader"' in finding.message
    assert finding.numbers == {"late_s": 0.06}
    assert [builder.ops[index].f for index in finding.ops] == ["locks", "act"]


@pytest.mark.parametrize("fields", [{"unread_ns": 70_000_000}, {"time_error": 30_000_000}])
def test_a_line_that_may_be_older_than_the_release_passes(fields):
    builder = ends("released", 49)
    builder.report_work("n2", 50.06, 1.06, **fields)
    assert outcome(builder) == []


def test_a_late_wakeup_makes_a_line_after_the_release_inconclusive():
    builder = one_more_line("released", 50.15)
    builder.starve("n2", 50, 50.2, late_s=0.15)
    assert outcome(builder) == ["starved"]


def test_a_rival_whose_reply_was_held_too_may_have_ended_the_tenure():
    builder = one_more_line("released", 51)
    builder.change(50, "cache", "value", by="n3")
    assert outcome(builder) == []


@pytest.mark.parametrize(("store", "expected"), [("redis", [(WITHOUT_LOCK, "n2")]), ("postgres", [])])
def test_a_reset_connection_only_looks_like_a_release_if_it_ends_the_lock(store, expected):
    builder = one_more_line("released", 51, store=store)
    builder.isolate("n2", 49.9, 50)
    assert outcome(builder) == expected


@pytest.mark.parametrize(("expires", "expected"), [(True, [(WITHOUT_LOCK, "n2")]), (False, [])])
def test_the_lease_of_an_isolated_holder_counts_from_its_isolation(expires, expected):
    builder = one_more_line("lost", 51, expires=expires)
    builder.isolate("n2", 40, 70)
    assert outcome(builder) == expected


def test_a_deadline_that_depends_on_an_assumed_lease_is_inconclusive():
    assert outcome(one_more_line("lost", 61, assumed=True)) == ["lease-assumed"]
    assert outcome(one_more_line("expired", 61, assumed=True)) == [(WITHOUT_LOCK, "n2")]


@pytest.mark.parametrize(("at", "expected"), [(56, []), (66, [(WITHOUT_LOCK, "n2")])])
def test_a_pause_explains_the_work_after_it(at, expected):
    builder = ends("expired", 40)
    builder.pause("n2", 40.1, 55)
    builder.report_work("n2", at, at - 40)
    assert outcome(builder) == expected


@pytest.mark.parametrize(("until", "expected"), [(50.8, []), (52, [(WITHOUT_LOCK, "n2")])])
def test_the_tolerance_applies(until, expected):
    assert outcome(ends("released", until, tolerance_s=1)) == expected


def test_a_probe_proves_only_the_start_of_its_window():
    assert outcome(one_more_line("released", 50.5, probed=True)) == []
    assert outcome(ends("released", 52, probed=True)) == [(WITHOUT_LOCK, "n2")]


@pytest.mark.parametrize(("regains_at", "expected"), [(50.5, []), (53, [(WITHOUT_LOCK, "n2")])])
def test_collapsed_lines_count_if_one_must_lie_between_two_tenures(regains_at, expected):
    builder = ends("released", 80)
    builder.holds("n2", regains_at)
    assert outcome(builder) == expected


def test_nothing_is_known_after_the_last_answer():
    assert outcome(one_more_line("released", 70), answers_until=69) == []
    assert outcome(one_more_line("released", 70), answers_until=71) == [(WITHOUT_LOCK, "n2")]


def test_a_lock_may_have_been_granted_while_the_service_did_not_answer_us():
    builder = one_more_line("released", 70)
    builder.outages.append((66, 74))
    assert outcome(builder) == []


def test_a_sampled_key_may_have_had_a_brief_owner():
    assert outcome(one_more_line("expired", 70, is_sampled=True)) == []


def test_a_run_in_progress_does_not_stop_for_it():
    builder = one_more_line("released", 51).finish(55)
    assert certain_failures(builder.ops, 55 * 10**9, is_flushed=True) == []


# ---- in a rival's tenure ----


def waiter_works(*, lead=True, **terms):
    """n2 leads from 30 s on. n3 is stopped at 60 s, and works once."""
    builder = LockHistoryBuilder(**terms)
    builder.holds("n2", 29.9)
    builder.works("n2", 30, 99, lead=lead)
    builder.kill("n3", 60, 62)
    builder.report_work("n3", 60.005, 59.9)
    return builder


@pytest.mark.parametrize("is_sampled", [False, True])
def test_a_waiter_that_works_once_fails_even_without_a_failover(is_sampled):
    assert outcome(waiter_works(is_sampled=is_sampled)) == [(WITHOUT_LOCK, "n3")]
    assert ownership.why_unchecked(check(waiter_works(is_sampled=is_sampled))) is None


def test_an_unconfirmed_key_needs_an_announced_rival_unless_it_is_exact_and_the_only_one():
    assert outcome(waiter_works(lead=False)) == [(WITHOUT_LOCK, "n3")]
    assert outcome(waiter_works(lead=False, is_sampled=True)) == ["late-work-report"]
    builder = waiter_works(lead=False)
    builder.holds("n2", 0.5, key="heartbeat")
    assert outcome(builder) == ["late-work-report"]


def test_an_unconfirmed_key_proves_nothing_if_the_rival_was_disturbed():
    builder = waiter_works()
    builder.isolate("n2", 50, 52)
    assert outcome(builder) == ["late-work-report"]


def test_an_unconfirmed_key_proves_nothing_about_a_holder():
    builder = LockHistoryBuilder()
    builder.kill("n3", 40, 41)
    assert outcome(one_more_line("released", 51, builder)) == []


def test_of_two_simultaneous_winners_the_one_that_stops_is_blamed():
    builder = ends("released", 49)
    builder.report_work("n3", 29.99, 18)
    assert outcome(builder) == [(WITHOUT_LOCK, "n3")]


def test_a_tenure_in_which_no_rival_works_may_be_the_old_holders():
    builder = ends("expired", 55)
    builder.holds("n3", 50.1)
    assert (WITHOUT_LOCK, "n2") not in outcome(builder)


def test_a_late_line_fails_once_the_next_tenure_is_a_rivals():
    builder = one_more_line("expired", 50.5)
    builder.leads("n3", 50.1, 90)
    assert outcome(builder) == [(WITHOUT_LOCK, "n2")]


def test_a_late_line_stays_inconclusive_if_its_candidate_may_not_have_known():
    builder = one_more_line("lost", 52)
    builder.leads("n3", 50.1, 90)
    assert outcome(builder) == ["late-work-report"]


def test_a_line_that_a_late_wakeup_may_explain_does_not_take_the_tenure_from_its_owner():
    builder = ends("released", 49)
    builder.report_work("n2", 50.15, 1.15)
    builder.starve("n2", 50, 50.2, late_s=0.15)
    builder.leads("n3", 50.01, 90)
    assert outcome(builder) == ["starved"]


def test_a_sampled_key_may_have_left_an_unannounced_rival_for_a_moment():
    def one_turn_of_n3(**terms):
        builder = confirmed(**terms)
        builder.holds("n2", 29.9)
        builder.works("n2", 30, 99)
        builder.report_work("n3", 60, 48)
        return builder

    assert outcome(one_turn_of_n3()) == [(WITHOUT_LOCK, "n3")]
    assert outcome(one_turn_of_n3(is_sampled=True)) == ["late-work-report"]


def test_a_single_line_after_a_rivals_turn_is_settled_by_a_tenure_of_its_own():
    builder = confirmed()
    builder.leads("n2", 30, 50)
    builder.holds("n3", 55, 56)
    builder.report_work("n3", 55.5, 44)
    builder.works("n2", 60, 70)
    builder.holds("n2", 59.9)
    assert outcome(builder) == []


def test_lost_ops_of_the_lock_service_make_the_finding_inconclusive():
    streams = {f"n{sid}": {"sent": 10, "received": 10} for sid in (2, 3, 4)} | {"n1": {"sent": 10, "received": 9}}
    assert outcome(one_more_line("released", 51), streams=streams) == ["events-missing"]


@pytest.mark.parametrize(("is_held", "expected"), [(True, [(WITHOUT_LOCK, "n3")]), (False, [("overlap", "n2", "n3")])])
def test_a_single_line_without_the_lock_is_not_called_an_overlap(is_held, expected):
    builder = LockHistoryBuilder()
    builder.holds("n2", 0.9, None if is_held else 2)
    builder.works("n2", 1, 99, lead=True)
    builder.kill("n3", 10, 11)
    builder.report_work("n3", 60, 48)
    assert outcome(builder) == expected


def test_a_stray_line_does_not_keep_its_candidates_later_win_from_confirming_the_lock():
    builder = ends("released", 49)
    builder.report_work("n2", 15, 14.9)
    assert "lock_grants" in check(builder).stats


def test_work_in_an_overlap_gets_no_second_finding():
    builder = ends("expired", 60)
    builder.leads("n3", 55, 90)
    assert outcome(builder) == [("overlap", "n2", "n3")]


# ---- which key is the lock ----


def test_a_heartbeat_does_not_hide_the_confirmed_lock():
    builder = one_more_line("released", 51)
    builder.holds("n4", 0.5, key="heartbeat")
    result = check(builder)
    assert ([one.code for one in result.violations], result.stats["lock_keys"]) == ([WITHOUT_LOCK], 1)


def test_a_key_that_changes_while_the_same_work_goes_on_is_not_confirmed():
    builder = LockHistoryBuilder()
    builder.holds("n2", 0.9, 40, key="cache")
    builder.works("n2", 1, 20, lead=True)
    builder.kill("n2", 20.1, 21)
    builder.works("n3", 30, 99, lead=True)
    builder.holds("n3", 41, 60, key="cache")
    assert "lock_grants" not in check(builder).stats


@pytest.mark.parametrize(("until", "expected"), [(52, []), (50.5, [(WITHOUT_LOCK, "n2")])])
@pytest.mark.parametrize("name", ["", "constant"])
def test_any_key_that_changed_hands_can_explain_the_work(name, until, expected):
    builder = one_more_line("released", 51)
    builder.holds("n4", 1, 25, key="other", name=name)
    builder.holds("n2", 29.9, until, key="other", name=name)
    assert outcome(builder) == expected


def test_a_key_that_does_not_explain_the_work_before_the_first_fault_is_not_the_lock():
    builder = one_more_line("released", 51)
    builder.change(5, "leader", None, by="n4")
    result = check(builder)
    assert (result.valid, result.stats["lock_keys"]) == (True, 0)
    assert ownership.why_unchecked(result)


def test_a_constant_value_shows_no_owner():
    builder = LockHistoryBuilder()
    builder.leads("n4", 1, 25, name="1")
    builder.kill("n3", 10, 11)
    builder.leads("n2", 30, 50, name="1")
    builder.report_work("n2", 51, 1.1)
    result = check(builder)
    assert (result.valid, result.stats["lock_keys"]) == (True, 0)


def test_a_value_that_changes_under_its_holder_shows_no_owner():
    builder = one_more_line("released", 51)
    builder.change(15, "leader", "a timestamp", by="n4")
    assert outcome(builder) == []


def test_the_only_key_is_confirmed_even_right_after_a_restart():
    builder = one_more_line("released", 51)
    builder.kill("n4", 26, 28)
    assert outcome(builder) == [(WITHOUT_LOCK, "n2")]


def test_the_heartbeat_of_a_restarted_candidate_is_not_confirmed_by_a_rivals_takeover():
    builder = LockHistoryBuilder()
    builder.holds("n2", 0.9, 20, key="heartbeat")
    builder.holds("n3", 2, key="heartbeat of n3")
    builder.works("n2", 1, 19.8, lead=True)
    builder.kill("n2", 20, 21)
    builder.holds("n2", 21.5, key="heartbeat")
    builder.works("n3", 22, 50, lead=True)
    builder.works("n4", 52, 99, lead=True)
    result = check(builder)
    assert (result.valid, "lock_grants" in result.stats) == (True, False)


def test_a_heartbeat_does_not_hide_a_lock_that_changes_hands_soon_after_the_start():
    builder = LockHistoryBuilder()
    builder.holds("n4", 0.5, key="heartbeat")
    builder.leads("n3", 1, 3)
    builder.kill("n4", 2, 9.5)
    builder.holds("n2", 3.9, 6, "released")
    builder.works("n2", 4, 5.8, lead=True)
    builder.report_work("n2", 7, 1.2)
    assert outcome(builder, 10) == [(WITHOUT_LOCK, "n2")]


@pytest.mark.parametrize(("cause", "is_known"), [("lead", True), ("fault", True), ("nothing", False)])
def test_a_holder_may_get_a_new_name_by_winning_again(cause, is_known):
    builder = confirmed()
    builder.change(29.9, "leader", "first session", "n2")
    builder.works("n2", 30, 49, lead=True)
    if cause == "fault":
        builder.isolate("n2", 49.1, 49.9)
    builder.change(50, "leader", "second session", "n2")
    builder.works("n2", 50.1, 99, lead=cause == "lead")
    assert ("lock_grants" in check(builder).stats) == is_known


def test_a_timestamp_that_several_turns_share_is_not_the_lock():
    builder = LockHistoryBuilder()
    builder.kill("n4", 1.5, 40.8)
    for turn in range(40):
        builder.works(("n2", "n3")[turn % 2], 1 + turn, 1.6 + turn, lead=True)
    for number in range(12):
        builder.change(0.9 + 3 * number, "heartbeat", f"time {number}", "n4")
    builder.change(37, "heartbeat", None, "n4", True)
    result = check(builder, 41)
    assert (result.findings, "lock_grants" in result.stats) == ([], False)


def test_the_summary_says_when_another_key_may_explain_work(tmp_path):
    builder = ends("released", 49)
    builder.holds("n4", 0.95, 26, "expired", key="status")
    builder.holds("n2", 29.95, 52, "expired", key="status")
    assert "several keys" in wording(builder.finish(100).check(tmp_path)).untested[0][1]
    assert not wording(ends("released", 49).finish(100).check(tmp_path)).untested


def test_the_summary_says_when_only_overlaps_were_checked(tmp_path):
    unconfirmed = LockHistoryBuilder()
    unconfirmed.leads("n2", 1, 99)
    verdict = unconfirmed.finish(100).check(tmp_path)
    assert "may have gone unnoticed" in verdict.summary
    assert "work without the lock" in wording(verdict).untested[0][1]
    assert "may have gone unnoticed" not in ends("released", 49).finish(100).check(tmp_path).summary


def quick_turns(how="released", **terms):
    builder = LockHistoryBuilder(**terms)
    for turn in range(20):
        host, begin = f"n{2 + turn % 2}", 1 + turn * 0.7
        builder.holds(host, begin, begin + 0.4, how)
        builder.works(host, begin + 0.1, begin + 0.3)
    return builder


@pytest.mark.parametrize(("is_sampled", "expected"), [(False, []), (True, ["turns-unclear"])])
def test_exact_owners_settle_whether_candidates_take_turns(is_sampled, expected):
    assert outcome(quick_turns(is_sampled=is_sampled), 16) == expected


def test_turns_stay_unclear_if_only_a_lease_explains_some_work():
    builder = quick_turns("lost")
    builder.holds("n2", 15, 17)
    builder.works("n2", 15.1, 16.9)
    builder.report_work("n3", 16, 1.4)
    assert outcome(builder, 18) == ["turns-unclear"]


# ---- known bugs ----


def known_bug(builder, tmp_path, at):
    verdict = builder.finish(at).check(tmp_path)
    assert [one.code for one in verdict.violations] == [WITHOUT_LOCK]
    known = known_finding(verdict, Timeline.of(builder.ops))
    return known and known.title


@pytest.mark.parametrize(("last_work", "is_known"), [(55, False), (62, True)])
def test_the_bug_of_kazoo_is_recognized_without_a_rival(tmp_path, last_work, is_known):
    builder = ends("lost", last_work, store="zookeeper", run={"libraries": {"kazoo": "2.11.0"}})
    builder.isolate("n2", 40, 61)
    assert ("kazoo" in str(known_bug(builder, tmp_path, 70))) == is_known


@pytest.mark.parametrize(("last_work", "is_known"), [(75, False), (80, True)])
def test_the_bug_of_tooz_is_recognized_without_a_rival(tmp_path, last_work, is_known):
    builder = ends("lost", 40, store="etcd", run={"libraries": {"tooz": "9.2.0"}})
    builder.pause("n2", 40.1, 55)
    builder.works("n2", 55.1, last_work)
    assert ("tooz" in str(known_bug(builder, tmp_path, 80))) == is_known


@pytest.mark.parametrize(("isolated", "is_known"), [("n3", True), ("n4", False)])
def test_the_bug_of_etcd_is_recognized_without_a_token(tmp_path, isolated, is_known):
    builder = ends("released", 49.8, store="etcd", run={"libraries": {"etcdctl": ""}})
    builder.isolate(isolated, 32, 45)
    builder.works("n3", 50.5, 60, lead=True)
    assert ("waiter" in str(known_bug(builder, tmp_path, 60))) == is_known


# ---- locks that expire under their holder ----


def test_a_lock_that_expires_under_an_undisturbed_holder_fails():
    assert outcome(ends("expired", 49.8)) == [(NOT_RENEWED, "n2")]


def test_a_holder_that_stopped_in_time_may_let_its_lock_expire():
    assert outcome(ends("expired", 49.6)) == []


@pytest.mark.parametrize(("healed", "expected"), [(39, [(NOT_RENEWED, "n2")]), (42, [NOT_RENEWED]), (49, [])])
def test_an_expiry_after_a_fault_is_a_warning_unless_it_was_unavoidable(healed, expected):
    builder = ends("expired", 49.8)
    builder.isolate("n2", 38, healed)
    assert outcome(builder) == expected


def test_an_expiry_after_a_late_wakeup_is_a_warning():
    builder = ends("expired", 49.8)
    builder.starve("n1", 45, 46, late_s=0.5)
    assert outcome(builder) == [NOT_RENEWED]


def test_a_program_that_never_renews_lets_its_locks_expire_by_design():
    builder = LockHistoryBuilder()
    for host, begin in (("n2", 1), ("n3", 12), ("n2", 23)):
        builder.leads(host, begin, begin + 10, how="expired")
    assert outcome(builder) == []


def test_a_candidate_that_wins_right_after_its_old_lock_expired_was_not_working_then():
    builder = ends("expired", 40)
    builder.restart("n2", 41)
    builder.leads("n2", 50.01, 60)
    assert outcome(builder) == []


def test_a_key_that_expires_long_before_a_lease_is_over_needs_no_renewal():
    builder = confirmed()
    builder.leads("n2", 30, 35, how="expired")
    assert outcome(builder) == []


def test_an_expiry_is_harmless_while_another_confirmed_key_is_held():
    builder = ends("expired", 49.8)
    builder.holds("n4", 1, 25, key="other")
    builder.holds("n2", 29.9, 60, key="other")
    assert outcome(builder) == []


def test_a_new_leadership_of_the_same_candidate_confirms_the_lock():
    builder = LockHistoryBuilder()
    builder.leads("n2", 1, 25)
    assert outcome(ends("expired", 49.8, builder)) == [(NOT_RENEWED, "n2")]

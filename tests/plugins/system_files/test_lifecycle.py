"""The steps around a TOML system's servers.  The programs for hosts run here, in a folder for each server."""

from __future__ import annotations

import pytest

from onethrone.harness import UsageError
from onethrone.harness.plan.schema import HostsPlan, Plan
from onethrone.harness.runs.scheduling import run_schedule
from onethrone.harness.systems.reports import (
    GrantedEpoch,
    ProcessStarted,
    ReportedError,
    StateReport,
    StoredState,
)
from tests.plugins.system_files.servers import ALL, HOSTS, LEADS, PATIENT_S, Create
from tests.support.lab_runs import until
from tests.support.pythons import PYTHONS

# ---- making a cluster ------------------------------------------------------------------------------------------------

STEPS = """
init = 'echo tried >> tries; test $(wc -l < tries) = 2 && echo key-of-{count} && echo noise >&2'
join = 'cp init.out joined'
after_start = 'cat init.out >> unsealed'
"""


@pytest.mark.slow
@pytest.mark.parametrize("python", PYTHONS)
def test_init_is_retried_and_its_output_reaches_every_server(create: Create, python: str) -> None:
    servers = create(LEADS + STEPS, python)
    for host in HOSTS:
        servers.start(host)
    assert [servers.step(host, 0) for host in HOSTS] == [(b"", "")] * 2
    assert servers.step("n1", 1) == servers.step("n2", 1, b"key-of-3\n") == (b"key-of-3\n", "")
    assert (servers.root / "n2/data/joined").read_text() == "key-of-3\n"
    assert not servers.reports(ProcessStarted), "the time that initializing takes is not the system's"

    assert servers.step("n1", 2) == (b"", "")
    servers.wait_for(StateReport)
    servers.kill()
    servers.start()
    until(lambda: servers.log().count('{"ready": true}') == 2, PATIENT_S, "it is ready again", 0.01)
    assert (servers.root / "n1/data/unsealed").read_text() == "key-of-3\n" * 2
    assert (servers.root / "n1/data/tries").read_text() == "tried\n" * 2


@pytest.mark.slow
def test_without_ready_a_restarted_server_is_up_only_when_it_reports(create: Create) -> None:
    servers = create("start = 'test -e init.out && echo restarted; exec sleep 600'\ninit = 'true'")
    servers.start()
    assert [servers.step("n1", number)[1] for number in range(3)] == [""] * 3
    servers.wait_for(ProcessStarted)
    servers.kill()
    servers.start()
    until(lambda: "restarted" in servers.log() and servers.log().count('"started"') == 2, PATIENT_S, "the restart")
    assert '"held": false' in servers.log()


@pytest.mark.slow
def test_init_waits_for_ready_but_not_for_a_server_that_needs_init_first(create: Create) -> None:
    servers = create(LEADS + "ready = 'touch asked; test -e init.out'\ninit = 'true'\nboot_s = 0.3")
    servers.start()
    assert [servers.step("n1", number)[1] for number in range(3)] == [""] * 3
    servers.wait_for(ProcessStarted)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("init", "message"),
    [
        ("echo no quorum >&2; test -e tried && sleep 600; touch tried; exit 3", "(exit code 3): no quorum"),
        ("echo hm; sleep 600", "(it did not finish): hm"),
    ],
)
def test_an_init_that_never_succeeds_is_quoted(create: Create, init: str, message: str) -> None:
    servers = create(f"{LEADS}init = '{init}'")
    servers.start()
    servers.step("n1", 0)
    assert servers.step("n1", 1, within_s=3)[1] == f"`init` did not succeed within 3 s {message}"


def test_wrappers_apply_to_the_server_and_not_to_its_supervisor(create: Create) -> None:
    servers = create("""start = 'test "$WRAPPED_IN" = "$PWD" && echo wrapped in its own folder'""")
    servers.start(wrappers=[("sh", "-c", 'WRAPPED_IN=$PWD exec "$@"', "sh")]).wait(PATIENT_S)
    assert "wrapped in its own folder" in (servers.root / "n1/server.log").read_text()


def test_a_server_that_exits_ends_the_initialization_with_its_last_words(create: Create) -> None:
    servers = create("start = 'echo unknown flag; exit 2'\ninit = 'false'")
    servers.start().wait(PATIENT_S)
    error = servers.step("n1", 0)[1]
    assert error.startswith("the server exited before the cluster was initialized")
    assert error.strip().endswith("its log ends with: unknown flag"), "without the lines that Onethrone adds"


def test_a_server_whose_after_start_fails_is_not_up_and_says_why(create: Create) -> None:
    servers = create(LEADS + "after_start = 'echo wrong key; false'\nboot_s = 0.1")
    servers.start()
    assert "wrong key" in str(servers.wait_for(ReportedError))
    assert not servers.reports(ProcessStarted)


# ---- faults ----------------------------------------------------------------------------------------------------------


@pytest.mark.slow
def test_a_refusal_to_step_down_is_an_answer_and_a_missing_program_is_not(create: Create) -> None:
    servers = create(LEADS + "step_down = 'if [ {sid} = 1 ]; then echo not leader; exit 2; else nowhere; fi'")
    for host in HOSTS:
        servers.start(host)
        servers.wait_for(ProcessStarted, host=host)
    refused, missing = (servers.run(servers.system.server(host).step_down) for host in HOSTS)
    assert (refused.returncode, refused.stdout) == (0, b"exit code 2: not leader\n")
    assert missing.returncode == 1
    assert b"nowhere" in missing.stderr


@pytest.mark.slow
@pytest.mark.parametrize("data_dir", ["var/{host}/db", "."])
def test_the_user_gets_a_data_folder_that_was_mounted_for_root(create: Create, data_dir: str) -> None:
    servers = create(f"start = 'cat a.conf > {data_dir}/copy'\ndata_dir = '{data_dir}'\nfiles.'a.conf' = 'a'")
    mounted = servers.root / "n1" / servers.system.server("n1").data_dir
    mounted.mkdir(0o700, parents=True)
    assert servers.start().wait(PATIENT_S) == 0
    assert (mounted / "copy").read_text() == "a"


def test_the_new_lines_of_a_log_file_count_once(create: Create) -> None:
    start = "echo x >> starts; mkdir -p log; echo I lead $(wc -l < starts) >> log/{host}; exec sleep 600"
    servers = create(f"start = '{start}'\nlog_files = ['log/{{host}}']")
    for count in (1, 2):
        servers.start()
        until(lambda count=count: f"I lead {count}" in servers.log(), PATIENT_S, "the line is copied")  # type: ignore[misc]
        servers.kill()
    assert [servers.log().count(f"I lead {count}") for count in (1, 2)] == [1, 1]


STORED = """
start = 'echo 7 n2 > vote; echo I lead 7; exec sleep 600'
guarantees.stored = "always"
stored.epoch = '(?P<epoch>\\d+) '
stored.votes = '(?P<epoch>\\d+) (?P<leader>\\w+)'
"""


def test_the_disk_is_read_before_a_restart_and_not_before_the_first_start(create: Create) -> None:
    servers = create(STORED + "stored.command = 'cat vote'")
    for count in (1, 2):
        servers.kill()
        servers.start()
        until(lambda count=count: servers.log().count("I lead 7") == count, PATIENT_S, "it leads")  # type: ignore[misc]
    assert servers.reports(StoredState) == [StoredState(accepted_epoch=7, granted=GrantedEpoch(7, "n2"))]
    assert "'accepted_epoch': 7" in str(servers.reports(StateReport)[-1])


def test_a_disk_that_cannot_be_read_is_an_error_and_no_state(create: Create) -> None:
    servers = create(STORED + "stored.command = 'echo 1 n1; cat nowhere'")
    servers.start()
    servers.wait_for(ProcessStarted)
    servers.kill()
    servers.start()
    assert "nowhere" in str(servers.wait_for(ReportedError))
    assert not servers.reports(StoredState)


@pytest.mark.parametrize("has_keys", [False, True])
def test_a_file_has_only_the_capabilities_that_it_has_keys_for(create: Create, has_keys: bool) -> None:
    keys = "step_down = 'resign'\ndata_dir = 'db'\nevents.looking = 'I run'"
    system = create(LEADS + keys * has_keys).system
    reasons = run_schedule.usable_capabilities({"n1": {"mount": ""}}, system)["n1"]
    assert (not reasons["mount"], not reasons["step-down"]) == (has_keys, has_keys)
    assert system.server("n1").init is None
    plan = Plan(seed=1, hosts=HostsPlan(names=ALL))
    faults = run_schedule.generate(plan, system, set()).schedule.faults
    events = set(system.server("n1").events)
    assert events == {"elected", "vote granted"} | ({"looking"} if has_keys else set())  # two follow from its patterns
    assert set() < {fault.when.event for fault in faults if fault.when} <= events


def test_an_event_is_a_text_a_line_or_several_lines(create: Create) -> None:
    system = create(LEADS + "[events]\na = 'I am {host}'\nb = ['x', 'y']\n'c d' = [['x'], ['y']]").system
    events = {name: system.server("n2").events[name] for name in ("a", "b", "c d")}
    assert events == {"a": [["I am n2"]], "b": [["x", "y"]], "c d": [["x"], ["y"]]}


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("events.a = ''", r"\[events\] a: an event needs"),
        ("events.a = []", r"\[events\] a: an event needs"),
        ("events.a = ['x', ['y']]", r"\[events\] a: an event needs"),
        ('events.a = "x\\ny"', r"\[events\] a: an event needs"),
        ("stored.command = 'cat vote'", "stored: needs a `command`"),
        ("guarantees.stored = 'always'", r"\[guarantees\] stored: needs both \[stored\]"),
        ("join = 'j'", "join: requires `init`"),
        ("data_dir = '/var/db'", 'data_dir: must be "." or a folder inside'),
        ("data_dir = '../db'", 'data_dir: must be "." or a folder inside'),
        ("survives_power_cut = true", "survives_power_cut: requires `data_dir`"),
    ],
)
def test_a_wrong_key_is_refused_with_its_line(create: Create, text: str, message: str) -> None:
    with pytest.raises(UsageError, match=f"thing.toml:2: {message}"):
        create(LEADS + text)

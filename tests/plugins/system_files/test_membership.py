"""The table `[membership]` of a TOML system.  Its commands run here, through the programs for hosts."""

from __future__ import annotations

import re
import time
from collections.abc import Sequence
from pathlib import Path

import pytest

from onethrone.checker.model.schema import Members
from onethrone.harness import UsageError
from onethrone.harness.systems.members import REFUSED, MemberChange, Reconfiguration, ServerAccess
from onethrone.harness.systems.reports import ProcessStarted, StoredState
from onethrone.harness.workloads.interface import OperationFailed, OutcomeUnknown
from onethrone.plugins.system_files.membership import parse_members
from onethrone.plugins.system_files.schema import read
from tests.plugins.system_files.servers import LEADS, PATIENT_S, PATTERNS, Create, Servers
from tests.support.lab_runs import until

TABLE = """
[membership]
list = "cat members"
add = "echo {id} adds {member_id} at {member_address} to {peers} > asked; echo why >&2; exit $(cat code)"
remove = "echo {id} removes {member_sid} from {peers} > asked"
"""
TWO = Members(("n1", "n2"))


def beside_n1(servers: Servers) -> tuple[Reconfiguration, ServerAccess]:
    """`run` keeps the contract of `ServerAccess`."""

    def run(argv: Sequence[str]) -> str:
        result = servers.run(argv)
        if result.returncode:
            raise (OperationFailed if result.returncode == REFUSED else OutcomeUnknown)(result.stderr.decode())
        return result.stdout.decode()

    membership = servers.system.server("n1").membership
    assert membership is not None
    return membership, ServerAccess("n1", lambda port: pytest.fail("no connection is needed"), run, PATIENT_S)


@pytest.mark.slow
def test_the_commands_name_the_server_that_changes_and_their_exit_code_is_the_outcome(create: Create) -> None:
    servers = create(f"{LEADS}id = 's{{sid}}'\npeers.format = '{{host}}'\n{TABLE}", spares=["n3"])
    (membership, server), data = beside_n1(servers), servers.root / "n1" / "data"
    add = MemberChange("add-voter", "n3", TWO)
    with pytest.raises(OperationFailed, match="not running"):
        membership.change(server, add)
    servers.start()
    servers.wait_for(ProcessStarted)
    for code, error in ((REFUSED, OperationFailed), (1, OutcomeUnknown)):
        (data / "code").write_text(str(code))
        with pytest.raises(error, match="why"):
            membership.change(server, add)
    assert (data / "asked").read_text() == "s1 adds s3 at 127.0.0.3 to n1,n2,n3\n"
    membership.change(server, MemberChange("remove", "n1", TWO))
    assert (data / "asked").read_text() == "s1 removes 1 from n2\n"
    (data / "members").write_text("s1, tcp://127.0.0.2:7000\nn3 learner\n")
    assert membership.members(server) == Members(("n1", "n2"), ("n3",))


def test_a_command_that_prints_without_end_is_killed_before_its_deadline(create: Create) -> None:
    servers = create(LEADS + TABLE.replace("cat members", "head -c 70000000 /dev/zero; sleep 600"))
    membership, server = beside_n1(servers)
    servers.start()
    servers.wait_for(ProcessStarted)
    began = time.monotonic()
    with pytest.raises(OutcomeUnknown, match="printed more than"):
        membership.members(server)
    assert time.monotonic() - began < server.deadline_s - 1


@pytest.mark.parametrize("output", ["", "n1 learner", "n1 n2 n9", "error: no leader"])
def test_a_list_that_may_lack_a_member_is_no_answer(output: str) -> None:
    with pytest.raises(OutcomeUnknown):
        parse_members(output, {"n1": "n1", "n2": "n2"}.get)


@pytest.mark.slow
def test_a_server_that_joins_on_a_used_host_starts_afresh_with_the_output_of_init(create: Create) -> None:
    top = "init = 'echo key'\nready = 'true'\nfiles.conf = '{count} {first} {others}'\n"
    stored = "[stored]\ncommand = 'echo 1'\nepoch = '(?P<epoch>1)'\n"
    servers = create(f"{LEADS}{top}{stored}{TABLE}start = 'echo joins $(ls); exec sleep 600'", spares=["n3"])
    data, output = servers.root / "n1" / "data", b""
    servers.start()
    for number in range(3):
        output = servers.step("n1", number, output)[0]
    assert (data / "conf").read_text() == "2 127.0.0.1 127.0.0.2"
    servers.wait_for(ProcessStarted)
    servers.kill()
    (data / "old").touch()
    (servers.root / "n1" / "initialized").unlink()  # as on a spare host

    servers.ensemble.joined["n1"] = Members(("n1", "n2", "n3"))
    servers.install("n1")
    assert servers.run(servers.system.server("n1").before_join, output).returncode == 0
    servers.start()
    servers.wait_for(ProcessStarted, 2)
    until(lambda: "joins conf init.out\n" in servers.log(), PATIENT_S, "the command for a server that joins", 0.01)
    assert (data / "conf").read_text() == "3 127.0.0.2 127.0.0.2,127.0.0.3"
    assert (data / "init.out").read_text() == "key\n"
    assert servers.reports(StoredState) == []


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("[membership]\nadd = 'x'", "[membership] list is missing"),
        (TABLE.replace("cat members", " "), "[membership] list is missing"),
        (TABLE + "add_learner = 'x'", "[membership] promote is missing"),
        (TABLE + "start = 'x {member_id}'", "[membership] start: {member_id} can only be used in add"),
        (TABLE + "removes_leader = false", "[membership] removes_leader: can only be false"),
        (TABLE + "replacement = 'both'", "[membership] replacement: must be 'add-first' or 'remove-first'"),
        (TABLE.replace("{member_sid} from {peers}", "{id}"), "[membership] remove: must name the server"),
        (TABLE.replace("membership", "members"), "belong in the [membership] table"),
    ],
)
def test_a_mistake_in_the_table_is_named(text: str, message: str, tmp_path: Path) -> None:
    (tmp_path / "thing.toml").write_text(LEADS + text + PATTERNS)
    with pytest.raises(UsageError, match=re.escape(message)):
        read(tmp_path / "thing.toml")

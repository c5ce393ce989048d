"""`onethrone hosts check` finds what a host really lacks, says the remedy, and leaves nothing behind."""

import json
import os
from collections.abc import Iterator

import pytest

from onethrone.harness.hosts import clock_permission
from onethrone.harness.hosts.check import HostFinding, HostReport, check_hosts, render
from onethrone.harness.hosts.provision.lab import Lab
from onethrone.harness.hosts.ssh.remote import Remote
from onethrone.nemesis.faults import FAULT_TYPES
from tests.support import outputs

pytestmark = [pytest.mark.lab, pytest.mark.sudo]

FINE, NO_TOOLS, NO_PYTHON, STUNTED, NO_SUDO, SUDO, GONE = "n1", "n2", "n3", "n4", "n5", "n6", "n7"

SPOIL = {
    # What is on the machine is mounted over: to the host it is as if it were not there, or broken.
    NO_TOOLS: "mount --bind /bin/false /usr/sbin/nft",
    NO_PYTHON: "mount --bind /bin/false $(readlink -f /usr/bin/python3)",
    STUNTED: "sed -i '1i MaxSessions 3' /etc/ssh/sshd_config; mount -t tmpfs -o size=100M none /var/lib/onethrone",
    NO_SUDO: "echo 'someone:x:4242:4242::/tmp:/bin/sh' >> /etc/passwd",
    SUDO: "echo 'someone:x:4242:4242::/tmp:/bin/sh' >> /etc/passwd; echo 'someone:*:20000::::::' >> /etc/shadow; "
    "(echo 'root ALL=(ALL) ALL'; echo 'someone ALL=(ALL) NOPASSWD: ALL') > /root/sudoers; chmod 440 /root/sudoers; "
    "mount --bind /root/sudoers /etc/sudoers",
}


@pytest.fixture(scope="module")
def lab() -> Iterator[Lab]:
    with Lab.up(7) as lab:
        for name, command in SPOIL.items():
            with Remote(name, lab.ssh_config) as remote:
                remote.run(command)
        config = lab.ssh_config.read_text()
        for name in (NO_SUDO, SUDO):
            at = config.index(f"Host {name}\n")
            config = config[:at] + config[at:].replace("User root", "User someone", 1)
        at = config.index(f"Host {GONE}\n")
        config = config[:at] + config[at:].replace(f"-t {lab.pids[GONE]} ", "-t 4194305 ")
        lab.ssh_config.write_text(config)
        yield lab


@pytest.fixture(scope="module")
def reports(lab: Lab) -> dict[str, HostReport]:
    return {report.host: report for report in check_hosts(list(lab.hosts), lab.ssh_config)}


def whats(report: HostReport, level: str) -> str:
    return "\n".join(finding.what for finding in report.findings if finding.level == level)


def test_a_fine_host_is_usable_and_its_capabilities_are_known(reports: dict[str, HostReport]) -> None:
    report = reports[FINE]
    assert report.usable
    assert report.capabilities["nft"] == report.capabilities["vdso"] == report.capabilities["tbf"] == ""
    assert "root" in whats(report, "fine")
    assert report.facts["python"] in whats(report, "fine")


def test_an_capability_agrees_with_what_the_kernel_does(lab: Lab, reports: dict[str, HostReport]) -> None:
    with Remote(FINE, lab.ssh_config) as remote:
        tried = remote.run("tc qdisc add dev eth0 root netem delay 1ms && tc qdisc del dev eth0 root", check=False)
    assert (tried.status == 0) == (reports[FINE].capabilities["netem"] == "")


def test_every_need_of_a_fault_is_looked_at(reports: dict[str, HostReport]) -> None:
    of_the_system_and_the_plan = {"step-down", "releases", "data-dir", "data-copy", "host-clock", "pod"}
    needs = {
        backend.name
        for fault_type in FAULT_TYPES.values()
        if "by" not in fault_type.request
        for backend in fault_type.backends
    }
    assert needs - of_the_system_and_the_plan <= reports[FINE].capabilities.keys()


def test_hosts_that_share_this_machines_clock_show_it_themselves(reports: dict[str, HostReport]) -> None:
    facts = reports[FINE].facts
    assert "shares its clock" in facts["own_clock"]
    assert "shares its clock" in str(clock_permission.why_clock_cannot_be_set(facts))
    assert "shares its clock" in str(clock_permission.why_clock_cannot_be_set({**facts, "boot_id": "another"}))


def test_a_missing_capability_has_its_reason_its_faults_and_its_remedy(reports: dict[str, HostReport]) -> None:
    report = reports[NO_TOOLS]
    assert report.usable
    assert report.capabilities["nft"] != ""
    lacking = whats(report, "lacking")
    assert "partition" in lacking
    assert FAULT_TYPES["slow"].why_not(report.capabilities), "a rule of nftables puts packets into its queue"
    assert all(finding.remedy for finding in report.findings if finding.level != "fine")


def test_root_without_a_capability_loses_only_the_faults_that_need_it_and_the_remedy_names_it() -> None:
    with Lab.up(2) as lab:
        config = lab.ssh_config.read_text()
        for right in ("sys_admin", "net_admin"):
            config = config.replace(" -- /", f" -- setpriv --bounding-set=-{right} --inh-caps=-all /", 1)
        lab.ssh_config.write_text(config)
        first, second = check_hosts(list(lab.hosts), lab.ssh_config)

    def remedy(report: HostReport, capability: str) -> str:
        return "".join(
            str(finding.remedy)
            for finding in report.findings
            if finding.what.startswith(f"{capability} is not available")
        )

    assert "--cap-add SYS_ADMIN" in remedy(first, "mount")
    for capability in ("nft", "tbf", "frames"):
        assert first.capabilities[capability] == ""
        assert "--cap-add NET_ADMIN" in remedy(second, capability), capability


NFT_WITHOUT = """\
cp /usr/sbin/nft /run/nft
cat > /run/wrapper <<'END'
#!/bin/bash
[[ $1 = -[if] ]] && exec /run/nft "$@" < <(sed -u 's/ {feature} / no_such_feature /g')
exec /run/nft "$@"
END
chmod +x /run/wrapper
mount --bind /run/wrapper /usr/sbin/nft
"""


@pytest.mark.needs_plugins
def test_a_kernel_without_one_feature_of_nftables_loses_only_the_faults_that_need_it() -> None:
    needing = {
        "numgen": {"loss", "duplicate", "lose-replies"},
        "limit": {"rate"},
        "reject": {"refuse", "isolate-clients"},
        "dup": {"duplicate"},
    }
    with Lab.up(len(needing) + 1) as lab:
        for name, feature in zip(lab.hosts, needing, strict=False):
            with Remote(name, lab.ssh_config) as remote:
                remote.run(NFT_WITHOUT.format(feature=feature))
        *spoiled, whole = check_hosts(list(lab.hosts), lab.ssh_config)
    possible = [fault_type for fault_type in FAULT_TYPES.values() if not fault_type.why_not(whole.capabilities)]
    for report, (feature, fault_types) in zip(spoiled, needing.items(), strict=True):
        reasons = {fault_type.name: why for fault_type in possible if (why := fault_type.why_not(report.capabilities))}
        assert reasons.keys() == fault_types
        assert all(f"nftables does not support {feature}" in why for why in reasons.values())
        assert f"modprobe nft_{feature}" in render([report])


def test_a_host_without_python_is_unusable(reports: dict[str, HostReport]) -> None:
    assert not reports[NO_PYTHON].usable
    assert "python3 is missing" in whats(reports[NO_PYTHON], "unusable")


def test_few_sessions_and_a_small_disk_are_seen(reports: dict[str, HostReport]) -> None:
    lacking = whats(reports[STUNTED], "lacking")
    assert "only 3 sessions" in lacking
    assert "105 MB of disk space is free in /var/lib/onethrone" in lacking


def test_a_user_who_cannot_become_root_is_unusable(reports: dict[str, HostReport]) -> None:
    assert not reports[NO_SUDO].usable
    assert "no passwordless sudo" in whats(reports[NO_SUDO], "unusable")


def test_sudo_without_a_password_will_do(reports: dict[str, HostReport]) -> None:
    # In a user namespace sudo belongs to nobody, and refuses to work for anybody.
    assert reports[SUDO].usable == (os.geteuid() == 0)
    if os.geteuid() == 0:
        assert reports[SUDO].capabilities["nft"] == ""


def test_a_host_that_is_not_there_is_unusable_and_the_others_are_looked_at(reports: dict[str, HostReport]) -> None:
    assert not reports[GONE].usable
    assert "nsenter" in whats(reports[GONE], "unusable")


def test_the_clock_is_found_within_its_own_error(reports: dict[str, HostReport]) -> None:
    """Hosts of a lab share this machine's clock; 1 ms is for the two clocks that are read one after the other."""
    report = reports[FINE]
    assert report.clock_offset_ns is not None
    assert report.clock_error_ns is not None
    assert abs(report.clock_offset_ns) <= report.clock_error_ns + 1_000_000


def test_nothing_of_the_trial_is_left(lab: Lab, reports: dict[str, HostReport]) -> None:
    assert reports
    with Remote(FINE, lab.ssh_config) as remote:
        assert remote.run("nft list ruleset").text == ""
        assert "netem" not in remote.run("tc qdisc show").text
        assert remote.run("ls /tmp /var/lib/onethrone").text.split() == ["/tmp:", "/var/lib/onethrone:"]


def test_the_text_names_every_host_with_its_remedies(reports: dict[str, HostReport]) -> None:
    text = render(list(reports.values()))
    assert f"{NO_PYTHON}: unusable" in text
    for report in reports.values():
        assert all(str(finding.remedy) in text for finding in report.findings if finding.level != "fine")


def test_what_is_fine_shows_only_on_request_and_hosts_that_are_alike_share_their_lines() -> None:
    reports = [HostReport(name, [HostFinding("fine", "root")]) for name in ("n1", "n2")]
    reports.append(HostReport("n3", [HostFinding("fine", "root"), HostFinding("lacking", "no tc", "Install it.")]))
    expected = "n1 and n2: fine\nn3: usable, with 1 limitation\n  limited   no tc\n            Install it."
    assert render(reports) == expected
    assert render(reports, verbose=True).count("  fine      root") == 2


@pytest.mark.parametrize(("names", "status"), [(f"{FINE},{STUNTED}", 0), (f"{FINE},{GONE}", 254), ("", 254)])
def test_the_command_answers_in_json_and_with_its_exit_code(
    lab: Lab, names: str, status: int, capsys: pytest.CaptureFixture[str]
) -> None:
    config = ["-F", str(lab.ssh_config)] if names else []
    code, out, err = outputs.command(capsys, "hosts", "check", "--json", *config, "--hosts", names)
    assert code == status, err
    assert "Traceback" not in err
    if names:
        assert [host["host"] for host in json.loads(out)["hosts"]] == names.split(",")

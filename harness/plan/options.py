"""The options of a run, and the tables of its plan that they override.  Each option is declared once, here.

An option is one entry of `Options`.  Everything else follows from it:

    heal_after_s: Annotated[HealAfter, Flag("How long ...", "30s", key="nemesis.heal_after_s")]

    the keyword    its name, for `onethrone.run`, `Cluster` and the pytest marker
    the flag       the name with dashes and without `_s`: --heal-after (`harness.Option`, `harness.cli.options`)
    type, range    the annotation, which flags and keywords are both checked against (`harness.plan.keywords`)
    the key        the option replaces this key of the plan, so it is saved with the run (`harness.runs.options`)
    trust          a text under that key is unsafe in a foreign plan, unless the flag says what is data (`trust`)

Every command imports this module, so it imports little.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from os import PathLike
from typing import Annotated, Any, Literal, NamedTuple, TypedDict, get_args, get_origin, get_type_hints

import msgspec
from msgspec import Meta

from onethrone.checker import synonyms
from onethrone.harness.hosts.ssh import SshTransport
from onethrone.nemesis import SEED_MAX

DAY_S = 86_400.0
WEEK_S = 7 * DAY_S
START_S = 60.0
"""The least time that each step of a boot gets by default."""
MAX_WORKERS = 16
MAX_RATE_PER_S = 1000.0

NO_WORKLOAD, DEFAULT_WORKLOAD = "none", "default"
"""The values of `[workload] client` that name no class: no clients at all, and the system's."""

UpToADay = Annotated[float, Meta(gt=0, le=DAY_S)]
Seed = Annotated[int, Meta(ge=0, le=SEED_MAX)]
MaxDown = Annotated[int, Meta(ge=1, le=99)]
Probability = Annotated[float, Meta(ge=0, le=1)]
Repeat = Literal["conditions", "times"]
HealAfter = Annotated[float, Meta(ge=1, le=DAY_S)]
Latency = Annotated[float, Meta(ge=0.001, le=60)]
Jitter = Annotated[float, Meta(ge=0, le=60)]
Speedup = Annotated[float, Meta(ge=1, le=1000)]
StrPath = str | PathLike[str]
ScheduleData = Sequence[Mapping[str, Any]] | Mapping[str, Any]


class EnsemblePlan(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Who takes part.  How the servers are configured is the system's own table."""

    observers: tuple[str, ...] = ()
    """Hosts whose servers have no vote."""
    groups: tuple[tuple[str, ...], ...] = ()
    """For hierarchical quorums, the hosts of each group."""
    weights: dict[str, Annotated[int, Meta(ge=0)]] = msgspec.field(default_factory=dict)
    """By host, its weight in its group.  Default: 1."""
    bug: str = ""
    """A planted bug, for our own server."""

    def __post_init__(self) -> None:
        msgspec.structs.force_setattr(self, "bug", synonyms.canonical(self.bug))


class TimePlan(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """How long things may take, in seconds."""

    limit_s: Annotated[float, Meta(gt=0, le=WEEK_S)] | None = None
    """The time from the first leader to the end of full recovery.  Default: the system's."""
    start_timeout_s: UpToADay | None = None
    """How long servers may take to start and elect a leader.  Default: what their health checks allow, or 60 s."""
    start_s: UpToADay | None = None
    """The former name of `start_timeout_s`.  Its old default of 60 counts as not set."""
    collect_s: UpToADay = 60.0
    """The deadline for final reads, stopping, and fetching files."""
    speedup: Speedup = 1.0
    """Divides the system's timeouts (`harness.plan.speedup`)."""

    @property
    def boot_limit_s(self) -> float | None:
        """The user's timeout for a boot, under either name; None if there is none."""
        if self.start_timeout_s or self.start_s == START_S:  # version 0.5 wrote its default into every plan
            return self.start_timeout_s
        return self.start_s

    @property
    def request_s(self) -> float:
        """The timeout of each request that prepares a host.  A machine on which servers boot slowly is slow at that."""
        return max(START_S, self.boot_limit_s or 0.0)


class NemesisPlan(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """What goes wrong."""

    faults: tuple[str, ...] = ()
    """The kinds of fault to draw.  Default: the usual ones."""
    heal_after_s: UpToADay = 30.0
    """How long a host keeps its faults without contact with the controller."""
    schedule: str = ""
    """A schedule to run in place of a drawn one."""
    repeat: Repeat = "conditions"
    """Whether to repeat a schedule by its conditions, or by its recorded "times"."""
    scenarios: tuple[str, ...] | None = None
    """The scenarios to draw (`nemesis.scenarios`).  Default: all."""
    max_down: MaxDown | None = None
    """Maximum number of servers that are down or have not rejoined."""
    never: tuple[str, ...] = ()
    """Hosts that no fault touches."""
    settle_s: UpToADay | None = None
    """Before each fault and phase, wait up to this long until every server follows one leader."""
    latency_s: Latency | None = None
    """The delay of every packet between two hosts (`harness.plan.latency`)."""
    jitter_s: Jitter | None = None
    """How much that latency varies."""
    low_thresholds: bool | None = None
    """Whether to lower the system's thresholds for snapshots and batches (`harness.plan.thresholds`)."""


class WorkloadPlan(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """What clients do."""

    workers: Annotated[int, Meta(gt=0, le=MAX_WORKERS)] = 3
    """The number of clients that write.  Each server has at least one."""
    rate_per_s: Annotated[float, Meta(gt=0, le=MAX_RATE_PER_S)] | None = None
    """Operations a second, of all clients together.  The default depends on the clients (`ClientSpec.lightweight`)."""
    deadline_s: Annotated[float, Meta(gt=0, le=60)] | None = None
    """How long a client waits for an answer.  Default: 2 s; in a fast run, down to 1 s."""
    client: str | None = None
    """Your own class, as FILE.py:CLASS (`harness.plan.custom`), or "none" for no clients."""
    writes: tuple[str, ...] | None = None
    """The operations of your class that write.  Default: customary names, such as put."""

    @property
    def custom_client(self) -> str:
        """The reference of your class; empty if there is none."""
        return "" if self.client in (NO_WORKLOAD, DEFAULT_WORKLOAD) else self.client or ""

    @property
    def is_default(self) -> bool:
        """Whether the system's own clients run."""
        return self.client != NO_WORKLOAD and not self.custom_client


LostWrites = Annotated[int, Meta(ge=0, le=10**9)]
LimitSeconds = Annotated[float, Meta(ge=0, le=DAY_S)]


class DeadlinesPlan(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Deadlines in seconds that replace the system's own. 0 keeps the system's deadline."""

    convergence_s: Annotated[float, Meta(ge=0, le=DAY_S)] = 0.0
    """How long a healthy majority may be without a leader."""
    stepping_down_s: Annotated[float, Meta(ge=0, le=DAY_S)] = 0.0
    """How long a leader may go on without a quorum."""


class LimitsPlan(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The most that failovers of a primary may cost before the run fails."""

    lost_writes: LostWrites | None = None
    """How many acknowledged writes a primary may lose."""
    lost_writes_s: LimitSeconds | None = None
    """How long a window of lost writes may be."""
    two_primaries_s: LimitSeconds | None = None
    """How long two primaries may take writes."""


ANY_TEXT = r"(?s:.*)"
_INSTALLED_NAME = r"[\w.-]+"


@dataclass(frozen=True)
class Flag:
    """What an option needs beside its name and its type.

    Attributes:
        help: An imperative, then the default.
        metavar: What stands for its value in the help.  Default: N for a number, or NAME.
        key: The key of the plan that it replaces, with dots.  Empty: none, or `harness.runs.options` has a rule for it.
        data: A regular expression for the texts under that key that are plain data.  Empty: none are.
    """

    help: str
    metavar: str = ""
    key: str = ""
    data: str = ""


class RunOptions(TypedDict, total=False):
    """`Options` without `system`, which `run` and `Cluster` take as their first parameter."""

    settings: Annotated[
        Mapping[str, Any] | Sequence[str],
        Flag("Change a setting of the system, or a variable of its Compose file.", "KEY=VALUE"),
    ]
    plan: Annotated[StrPath, Flag("Use this plan. Other options override it, but can only tighten its limits.")]
    hosts: Annotated[
        str | Sequence[str], Flag("Create N throwaway hosts, or use existing hosts.", "lab:N|containers:N|A,B,C")
    ]
    spares: Annotated[
        int,
        Meta(ge=0, le=50),
        Flag(
            "Keep at least N hosts for servers that join: more throwaway hosts, or the last of your own. Default: as "
            "many as the schedule needs.",
            key="hosts.spares",
        ),
    ]
    ssh_config: Annotated[StrPath, Flag("The OpenSSH config for the hosts. Default: your own.", key="hosts.ssh_config")]
    ssh: Annotated[
        SshTransport,
        Flag(
            "Connect with paramiko, or with the system's `ssh`, which obeys every line of its config. "
            "Default: paramiko.",
            key="hosts.ssh",
            data=ANY_TEXT,
        ),
    ]
    yes_i_own_these_hosts: Annotated[
        bool,
        Flag("Allow faults on hosts that Onethrone did not create. You confirm that you have the owner's permission."),
    ]
    trust: Annotated[
        bool,
        Flag(
            "Use the code, commands and SSH configuration of a run that you did not make here. Without this option "
            "they are listed, and not run."
        ),
    ]
    allow_host_clock: Annotated[
        bool, Flag("Allow the fault host-clock, which sets the hosts' own clocks.", key="hosts.allow_host_clock")
    ]
    max_down: Annotated[
        MaxDown,
        Flag(
            "Start no fault that would leave more than N servers down. A server is down until it has rejoined. If the "
            "plan has a limit too, the lower one applies. Default: no limit."
        ),
    ]
    never: Annotated[Sequence[str], Flag("Keep faults off this host, as well as those that the plan names.", "HOST")]
    time_limit_s: Annotated[
        float,
        Meta(ge=1, le=WEEK_S),
        Flag(
            "How long to inject faults and recover, such as 90s or 10m: at least 20 s with the default settings. "
            "Default: 120 s, or longer for a system with slow elections (NATS: 300 s). "
            "A system whose timeouts need more than an hour has no default.",
            "60s",
            key="time.limit_s",
        ),
    ]
    start_timeout_s: Annotated[
        float,
        Meta(ge=1, le=DAY_S),
        Flag(
            "How long servers may take to start and elect their first leader, and to restart after a fault. Default: "
            "as long as their health checks allow, and at least 60 s.",
            "5m",
            key="time.start_timeout_s",
        ),
    ]
    speedup: Annotated[
        Speedup,
        Flag(
            "Divide the system's timeouts by N, for more elections in the same time. With a run's folder as "
            "--schedule, its faults are stretched to match. Default: the plan's, or 1.",
            "N",
            key="time.speedup",
        ),
    ]
    low_thresholds: Annotated[
        bool,
        Flag(
            "Lower the system's thresholds for snapshots and batches, so that a short run reaches them.",
            key="nemesis.low_thresholds",
        ),
    ]
    seed: Annotated[Seed, Flag("Draw the schedule from this seed. Default: a new one.", key="seed")]
    schedule: Annotated[
        StrPath | ScheduleData,
        Flag(
            "Run this schedule, in TOML or JSON. Given a run's folder, reuse its plan too; --hosts overrides the "
            "hosts.",
            "PATH",
            key="nemesis.schedule",
            data=ANY_TEXT,
        ),
    ]
    repeat: Annotated[
        Repeat,
        Flag(
            "How to repeat a run's held faults: until the cluster has converged again, or for the times that they "
            "took in that run. Default: conditions.",
            key="nemesis.repeat",
            data=ANY_TEXT,
        ),
    ]
    faults: Annotated[
        str | Sequence[str],
        Flag(
            "Inject only these kinds of fault; this also filters a --schedule. Default: the usual kinds that the hosts "
            "and the system support. Others, such as disk-full and freeze, must be named.",
            "A,B",
            key="nemesis.faults",
            data=ANY_TEXT,
        ),
    ]
    latency_s: Annotated[
        Latency,
        Flag(
            "Delay every packet between two hosts by this much, for the whole run, as between regions. The bounds "
            "grow with it. Default: none.",
            "50ms",
            key="nemesis.latency_s",
        ),
    ]
    max_lost_writes: Annotated[
        LostWrites,
        Flag("Fail if a primary loses more than N acknowledged writes. Default: count them.", key="limits.lost_writes"),
    ]
    max_loss_window_s: Annotated[
        LimitSeconds,
        Flag(
            "Fail if a primary loses the writes of a longer time. Default: measure it.",
            "5s",
            key="limits.lost_writes_s",
        ),
    ]
    max_two_primaries_s: Annotated[
        LimitSeconds,
        Flag("Fail if two primaries take writes for longer. Default: measure it.", "5s", key="limits.two_primaries_s"),
    ]
    guarantees: Annotated[
        Sequence[str | Callable[..., Any]],
        Flag(
            "Also judge this custom promise: FILE.py:NAME, MODULE:NAME, or an installed one.",
            "FILE.py:NAME",
            key="guarantees",
            data=_INSTALLED_NAME,
        ),
    ]
    workload: Annotated[
        str | type[Any] | None,
        Flag(
            "Run this client class of your own in place of the system's usual clients: FILE.py:CLASS, MODULE:CLASS, or "
            "an installed one. none: no clients. default: the usual ones, whatever the plan says.",
            "FILE.py:CLASS",
            key="workload.client",
            data=_INSTALLED_NAME,
        ),
    ]
    rate: Annotated[
        float,
        Meta(ge=0.001, le=MAX_RATE_PER_S),
        Flag(
            "Let the clients do N operations a second in all, half of them writes. Default: 20 writes, and 15 reads on "
            "each server; 10 operations for attached clusters, system files and your own workload.",
            "N",
            key="workload.rate_per_s",
        ),
    ]
    results: Annotated[StrPath, Flag("The folder that holds all runs.")]
    name: Annotated[
        str, Flag("Name of the run's folder in the results. Default: the system's name.", key="name", data=ANY_TEXT)
    ]
    store: Annotated[
        StrPath,
        Flag(
            "Test your own program's election through a lease in this store. `onethrone list stores` lists them.",
            "STORE",
        ),
    ]
    candidate: Annotated[
        str,
        Flag(
            "The program that competes for the lease, and prints ACT while it leads. The files that the command names "
            "are sent to the hosts. It may begin with an image, such as ghcr.io/me/operator:1.2.",
            "COMMAND",
        ),
    ]
    lease_time_s: Annotated[
        float,
        Meta(ge=0.1, le=3600),
        Flag(
            "How long the candidate's lease lasts; it gets this as ONETHRONE_LEASE_S. Default: the store's usual.",
            "15s",
        ),
    ]
    stores: Annotated[int, Meta(ge=1, le=9), Flag("Run the store on N hosts. Default: 1.")]
    pypi: Annotated[
        Sequence[str], Flag("Give the candidate this Python package; `bisect` searches the first.", "NAME[==VERSION]")
    ]
    upload: Annotated[
        Sequence[StrPath],
        Flag("Also send this file or folder to the candidate's working directory, or supply one that a pack left out."),
    ]
    probe: Annotated[
        str, Flag("For a candidate that cannot print ACT: a command that exits with 0 on a host that acts.", "COMMAND")
    ]
    bug: Annotated[
        str,
        Flag(
            "Plant this bug in every server, to test the harness itself. none: leave out the bug of the plan.",
            "NAME|none",
            key="ensemble.bug",
            data=ANY_TEXT,
        ),
    ]
    heal_after_s: Annotated[
        HealAfter,
        Flag(
            "How long a host keeps its faults after it loses contact with the controller. Default: 30 s.",
            "30s",
            key="nemesis.heal_after_s",
        ),
    ]
    keep: Annotated[bool, Flag("Leave the hosts up after the run, with the files of its servers on them.")]


class Options(RunOptions, total=False):
    """The keywords of `run`, `Cluster` and the pytest marker.  Each means what its flag of `onethrone run` means.

    Some also take Python's own values: `settings` a dict, `hosts` and `faults` a list, `schedule` a list of faults or a
    whole schedule as a dict, `guarantees` functions, and `workload` a subclass of `Client`, or None for no clients.
    Without `hosts`, you get a lab of the size that is needed.
    """

    system: Annotated[
        StrPath,
        Flag(
            "The system under test: NAME, NAME@VERSION, compose.yaml, thing.toml, or a plug-in as MODULE:CLASS. To "
            "mix systems, add HOST=NAME: zookeeper,n3=onethrone. Default: the plan's, or onethrone.",
            "SYSTEM",
        ),
    ]


class Declaration(NamedTuple):
    """The parts of a keyword's annotation.  `least` and `most` are the inclusive range of a number, or else None."""

    type: Any
    least: Any
    most: Any
    flag: Flag


def declarations(keywords: type) -> dict[str, Declaration]:
    """By name, the keywords of a TypedDict such as `Options`."""
    return {name: _declaration(hint) for name, hint in get_type_hints(keywords, include_extras=True).items()}


def _declaration(hint: Any) -> Declaration:
    type_, *notes = get_args(hint) if get_origin(hint) is Annotated else [hint]
    meta = next((note for note in notes if isinstance(note, Meta)), Meta())
    if type_ in (int, float) and (meta.ge is None or meta.le is None):
        raise TypeError(f"a number needs its range, as in Annotated[int, Meta(ge=1, le=9)]: {hint}")
    return Declaration(type_, meta.ge, meta.le, next((note for note in notes if isinstance(note, Flag)), Flag("")))


OPTIONS = declarations(Options)

"""From options to a plan: one implementation for `onethrone run`, `onethrone.run`, `Cluster` and the pytest marker.

    with ExitStack() as resources:
        plan, notices = plan_of({"system": "etcd", "seed": 7}, resources)
        execute(plan, ...)

The rules:

1.  Options (`harness.plan.options`) override a plan: the one that is given, or else that of the schedule's run.
    Limits can only be tightened.
2.  Trust and consent are the same for every caller, and nobody is prompted.
3.  Errors and notices hold options as fields (`harness.Option`).  Each caller spells them in its own way.
"""

from __future__ import annotations

import json
import os
import random
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack
from os import PathLike
from pathlib import Path
from typing import Any, NamedTuple, cast

import msgspec

from onethrone.checker.plural import plural
from onethrone.harness import Message, Option, Text, UsageError
from onethrone.harness.common import files, provenance
from onethrone.harness.common.progress import Progress
from onethrone.harness.common.progress import current as current_progress
from onethrone.harness.hosts.provision import registry as provisioners
from onethrone.harness.hosts.provision.interface import HostSpec
from onethrone.harness.hosts.provision.registry import is_lab
from onethrone.harness.plan import (
    candidate_options,
    checks,
    custom,
    guessed_release,
    originals,
    run_length,
    speedup,
    supplies,
    system_option,
    toml_document,
    trust,
    written_schedule,
)
from onethrone.harness.plan import schema as plans
from onethrone.harness.plan.file import load, read
from onethrone.harness.plan.hosts import HostsPlan, on_hosts, spec_with_spares
from onethrone.harness.plan.options import OPTIONS, EnsemblePlan, Options, StrPath, TimePlan
from onethrone.harness.plan.settings import with_settings
from onethrone.harness.plan.supplies import NO_SUPPLIES, Supplies
from onethrone.harness.results import folder as folders
from onethrone.harness.results import run_op
from onethrone.harness.runs import consent
from onethrone.harness.systems import mixed, notation, registry
from onethrone.harness.systems.lease.file import default_hosts
from onethrone.nemesis import SEED_MAX
from onethrone.nemesis.fault_types.backends import RELEASES
from onethrone.nemesis.faults import BACKENDS, FAULT_TYPES
from onethrone.nemesis.generator import MIN_DURATION_S
from onethrone.nemesis.limits import Limits

LAB_SIZE = 3
"""Number of hosts for a system without a lease, if neither the options nor a plan or a schedule say."""


def plan_of(
    options: Options, resources: ExitStack, *, dry_run: bool = False, default_lab: bool = True
) -> tuple[plans.Plan, list[Text]]:
    """The checked plan that the options stand for, and notices of what the user may not expect.

    Args:
        resources: Holds the files of `candidate` and of a schedule that is data.  Keep it open until the run is over.
        dry_run: Nothing will be run, so neither trust nor consent is needed.
        default_lab: Make a lab if nothing says on which hosts.  Without this, only a lease has default hosts.

    Raises:
        UsageError: The options are wrong, or lack trust or consent.
    """
    system, notices = candidate_options.system_for(options, resources)
    changes = _changes(options.get("settings") or ())
    system = described(system, options, resources, dry_run=dry_run)
    source = _Source.of(options, system)
    hosts = source.hosts
    if not (hosts or source.plan_file):
        hosts = default_hosts(system, changes) or (f"lab:{_lab_size(options, source)}" if default_lab else "")
    trusted = source.trust._replace(granted=source.trust.granted or dry_run)
    plan, more_notices = source_plan(source.plan, source.schedule, hosts, trusted, Supplies.of(options, changes))
    if changes and source.plan_file:
        own = plans.own_settings(plan).__struct_fields__
        changes = supplies.other_settings(changes, toml_document.read(source.plan_file, plans.Plan), own)
    saved_speedup = plan.time.speedup
    plan = system_option.apply(plan, system) if system else plan
    plan = _with_compose_file(plan, options | {"settings": changes}, resources, dry_run)
    plan = _for_one_run(plan, options, source.schedule or _schedule_from_data(options, plan, resources))
    plan = _checked(with_settings(_with_service_names(plan), changes), source.plan or "")
    if source.plan_file and plan.time.speedup != saved_speedup:
        plan = _from_speed(saved_speedup, plan, options, resources)
    plan = _with_spares(plan, source.plan or "")
    unloaded: list[Text] = []
    if not dry_run:
        if "@" not in system and not any(change.startswith("version=") for change in changes):
            plan, substitution = guessed_release.available(plan, source.plan_file)
            notices += substitution
        unloaded = list(_load_custom_code(plan, source.plan))
        plan = with_consent(plan, options)
        if source.plan_file and provenance.in_run(source.plan_file):
            notices += originals.notices(plan)
    return plan, [*notices, *unloaded, *more_notices, *_notices(plan, options.get("time_limit_s"))]


def described(
    system: str, options: Options, resources: ExitStack, progress: Progress | None = None, *, dry_run: bool = False
) -> str:
    """A text for `--system`, with a complete system file in place of each Compose file (`first_boot`).

    The command's `options` are checked before anything boots.  Raises UsageError, and HarnessError if a first boot
    cannot be made.
    """
    display = progress or current_progress()

    def complete(one: notation.SystemSpec) -> str:
        if not registry.is_compose(one.name):
            return one.name
        from onethrone.harness.runs import first_boot  # it loads paramiko, which a shell's completion cannot wait for

        path = Path(registry.absolute(one.name, Path()))
        settings = [*one.settings, *_changes(options.get("settings") or ())]

        def check_options(guessed: Path) -> first_boot.BootOptions:
            plan = _checked_before_boot(guessed, options)
            if warning := _time_limit_warning(plan):
                display.announce(warning)
            return first_boot.BootOptions(plan.time.boot_limit_s, results_of(options))

        return str(first_boot.complete_file(path, resources, display, settings, None if dry_run else check_options))

    return notation.with_files_of(registry.compose_file_in(system), complete)


def _checked_before_boot(guessed: Path, options: Options) -> plans.Plan:
    """A provisional plan for a Compose file.  Raises UsageError for options that no first boot could make right.

    The members and their timeouts are still a guess, so whatever depends on them is checked only after the boot.
    """
    source = _Source.of(options, _text(options.get("system")))
    if not options.get("trust") and (error := untrusted(options)):
        raise error
    folders.check_writable(results_of(options))
    plan = read(source.plan_file) if source.plan_file else plans.Plan()
    lab = on_hosts(msgspec.structs.replace(plan.hosts, systems={}), provisioners.parse(default_hosts(str(guessed))))
    plan = plan.replace(system=str(guessed), system_settings=None, hosts=lab, ensemble=EnsemblePlan())
    has_schedule = options.get("schedule") is not None or bool(plan.nemesis.schedule)
    if has_schedule:
        plan = plan.with_key("nemesis.faults", ())  # a plan's own kinds are only for drawing
    plan = overridden(plan, cast(Options, {**options, "schedule": source.schedule}))
    unknown_yet = {"never": (), "latency_s": None, "jitter_s": None}
    plan = plan.replace(nemesis=msgspec.structs.replace(plan.nemesis, **unknown_yet))
    checks.check(plan, source.plan or "")
    services = plans.hosts_of_services(plan)
    possible_members = set(services.values())
    spec = provisioners.parse(source.hosts or lab.make)
    if not is_lab(spec) or len(spec.names) > len(possible_members):
        checks.check(plan.replace(hosts=on_hosts(plan.hosts, spec)), "")
    list(_load_custom_code(plan, source.plan_file))
    if plan.nemesis.schedule:
        written_schedule.load(Path(plan.nemesis.schedule), possible_members, plan.seed, services)
    if not has_schedule:
        _check_schedule_can_be_generated(plan, options)
    return plan


def _check_schedule_can_be_generated(plan: plans.Plan, options: Options) -> None:
    """Raise UsageError if no schedule could be drawn, however short the servers' timeouts are."""
    if options.get("repeat"):
        raise _nothing_to_repeat()
    if plan.time.limit_s and plan.time.limit_s < MIN_DURATION_S:
        raise UsageError(
            f"{plan.time.limit_s:g} s is too short: a run needs at least {MIN_DURATION_S:g} s, and more if its servers "
            "have long timeouts",
            where=Message(Option("time_limit_s"), " (in a plan, [time] limit_s)"),
            remedy="Omit the time limit to get a duration that suits your servers.",
        )
    system = plans.system_of(plan)
    for fault_type in (FAULT_TYPES[name] for name in plan.nemesis.faults):
        why = checks.why_fixed_members(plan, system) if fault_type.changes_members else ""
        if RELEASES in fault_type.backends:
            why = mixed.why_no_upgrade(system, plans.host_names(plan)[0])
        if why:
            raise UsageError(f"{fault_type.name}: {why}", remedy=Message("Remove it from ", Option("faults"), "."))


def _time_limit_warning(plan: plans.Plan) -> str:
    """A warning if the time limit is too short for the default timeouts of a system that the Compose file mentions."""
    from onethrone.harness.runs.scheduling import run_schedule
    from onethrone.harness.systems.compose.system import mentioned_systems

    for name in mentioned_systems(Path(plan.system)) if plan.time.limit_s and not plan.nemesis.schedule else ():
        usual = plans.Plan(system=name, hosts=HostsPlan(make=f"lab:{LAB_SIZE}"), time=TimePlan(plan.time.limit_s))
        try:
            run_schedule.generate(usual, plans.system_of(usual), set(BACKENDS))
        except UsageError as error:
            return (
                f"warning: with the default timeouts of {name}, {error.message}. Your actual timeouts are not known "
                "until the first boot"
            )
    return ""


def _nothing_to_repeat() -> UsageError:
    remedy = Message("Specify the run to repeat with ", Option("schedule"), ".")
    return UsageError("there is no schedule to repeat", where=Option("repeat"), remedy=remedy)


def _with_compose_file(plan: plans.Plan, options: Options, resources: ExitStack, dry_run: bool) -> plans.Plan:
    """A plan may name a Compose file, too, and then needs no hosts."""
    if not registry.is_compose(plan.system):
        return plan
    system = described(plan.system, options, resources, dry_run=dry_run)
    plan = plan.replace(system=system, system_settings=registry.convert_settings(plan.system_settings, system))
    has_hosts = plan.hosts.make or plan.hosts.names or plan.hosts.simulated
    return plan if has_hosts else plan.with_key("hosts.make", default_hosts(system))


def _with_service_names(plan: plans.Plan) -> plans.Plan:
    """`never` may name a member of a Compose file by an alias, or by its position as earlier versions did."""
    hosts = plans.hosts_of_services(plan) if plan.nemesis.never else {}
    return plan.with_key("nemesis.never", tuple(dict.fromkeys(hosts.get(name, name) for name in plan.nemesis.never)))


def overridden(plan: plans.Plan, options: Options) -> plans.Plan:
    """The plan with the keys that the options replace, and with their limits on top of its own.  Raises UsageError."""
    for keyword, value in _with_keys(options).items():
        plan = plan.with_key(OPTIONS[keyword].flag.key, _AS_IN_PLAN.get(keyword, _as_in_plan)(value))
    return plan.limited(limits_of(options))


def with_start_timeout(plan: plans.Plan, options: Options) -> plans.Plan:
    """A saved plan, with the options' timeout for a boot if they have one."""
    return plan.with_key("time.start_timeout_s", options.get("start_timeout_s") or plan.time.start_timeout_s)


def limits_of(options: Options) -> Limits:
    """What the options let faults hit."""
    return Limits(options.get("max_down"), tuple(options.get("never") or ()))


def within_limits(plan: plans.Plan, options: Options) -> plans.Plan:
    """The plan of a written schedule, with the limits of the options.  Raises UsageError if it exceeds them."""
    from onethrone.harness.runs.scheduling import (
        run_schedule,  # it loads paramiko, which a shell's completion cannot wait for
    )

    plan = checks.check(plan.limited(limits_of(options)), "")
    run_schedule.load_schedule(plan)
    return plan


def with_consent(plan: plans.Plan, options: Options) -> plans.Plan:
    """The plan with faults allowed on its hosts.  Raises UsageError unless it or the options say that they are."""
    return plan.replace(hosts=consent.with_consent(plan.hosts, bool(options.get("yes_i_own_these_hosts"))))


def results_of(options: Options) -> Path:
    """The folder that holds all runs."""
    return Path(options.get("results") or "results")


def untrusted(options: Options) -> trust.Untrusted | None:
    """Why a real run would be refused without --trust; None if it would not."""
    source = _Source.of(options, _text(options.get("system")))
    try:
        if file := source.plan_file:
            of_run = source.plan is None
            parsed = toml_document.read(file, plans.Plan)
            trust.admit(file, parsed, source.trust._replace(granted=False), of_run=of_run, quiet=True)
    except trust.Untrusted as error:
        return error
    return None


class _Source(NamedTuple):
    """The options that say which plan the others override."""

    plan: Path | None
    schedule: Path | None
    hosts: str
    trust: trust.Trust

    @classmethod
    def of(cls, options: Options, system: str) -> _Source:
        given = options.get("schedule")
        schedule = run_path(Path(given)) if isinstance(given, str | PathLike) else None
        return cls(_path(options.get("plan")), schedule, _hosts(options), trust_of(options | {"system": system}))

    @property
    def plan_file(self) -> Path | None:
        return self.plan or (self.schedule and _saved_plan(self.schedule, needed=False))


def run_path(path: Path) -> Path:
    """The path of a run, or of a file in one, with `latest` resolved and a pack unpacked.  Raises UsageError."""
    folders.refuse_campaign(path)
    if path.suffix == files.PACK_SUFFIX and path.is_file():
        from onethrone.harness.results import packed_run

        path = packed_run.unpack(path)
    return folders.resolve(path)


def _path(path: StrPath | None) -> Path | None:
    return None if path is None else Path(path)


def _text(path: StrPath | None) -> str:
    return "" if path is None else os.fspath(path)


def _hosts(options: Options) -> str:
    names = options.get("hosts") or ""
    return names if isinstance(names, str) else ",".join(names)


def _changes(settings: Mapping[str, Any] | Sequence[str]) -> list[str]:
    """Settings as `--set` takes them."""
    if not isinstance(settings, Mapping):
        return list(settings)
    return [f"{key}={_toml_value(value)}" for key, value in settings.items()]


def _toml_value(value: object) -> str:
    if isinstance(value, Mapping):
        return f"{{{', '.join(f'{_toml_value(key)} = {_toml_value(part)}' for key, part in value.items())}}}"
    if isinstance(value, list | tuple):
        return f"[{', '.join(map(_toml_value, value))}]"
    return json.dumps(value, ensure_ascii=False, default=str)


def _lab_size(options: Options, source: _Source) -> int:
    file, data = source.schedule and schedule_file(source.schedule), options.get("schedule")
    try:
        if file:
            return written_schedule.load(file).servers
        return written_schedule.complete(data, 0, 0).servers if isinstance(data, Mapping | list | tuple) else LAB_SIZE
    except UsageError:  # it may name services; real mistakes are reported once the system is known
        return LAB_SIZE


def _schedule_from_data(options: Options, plan: plans.Plan, resources: ExitStack) -> Path | None:
    """The file of a schedule that is given as data; None if there is none."""
    data = options.get("schedule")
    if data is None or isinstance(data, str | PathLike):
        return None
    servers, seed = len(plans.host_names(plan)), options.get("seed") or plan.seed
    return written_schedule.as_file(data, servers, seed, resources, plans.hosts_of_services(plan))


def _for_one_run(plan: plans.Plan, options: Options, schedule: Path | None) -> plans.Plan:
    """The plan with the options, and with what follows from having a schedule or none."""
    if options.get("plan") is None and schedule is None:
        plan = plan.replace(seed=random.SystemRandom().randint(0, SEED_MAX))
    if schedule or plan.nemesis.schedule:
        plan = plan.with_key("nemesis.faults", ())  # a plan's own kinds are only for drawing
    elif options.get("repeat"):
        raise _nothing_to_repeat()
    return overridden(plan, options | {"schedule": schedule} if schedule else options)


def _from_speed(saved_speedup: float, plan: plans.Plan, options: Options, resources: ExitStack) -> plans.Plan:
    """The plan, with the schedule and the time limit that came with it adapted from its earlier speedup."""
    saved = plan.with_key(speedup.KEY, saved_speedup)
    if options.get("time_limit_s") is None:
        plan = speedup.at_speed(saved, plan.time.speedup)
    if not plan.nemesis.schedule or (options.get("plan") and options.get("schedule")):
        return plan
    schedule = written_schedule.load(
        Path(plan.nemesis.schedule), plans.host_names(plan), plan.seed, plans.hosts_of_services(plan)
    )
    file = written_schedule.temporary_file(speedup.stretched(schedule, saved, plan.time.speedup), resources)
    return plan.with_key("nemesis.schedule", str(file))


def _with_keys(options: Options) -> dict[str, Any]:
    """The options that replace a key of the plan.  None means "not given", except for `workload`: no clients."""
    return {
        keyword: value
        for keyword, value in options.items()
        if OPTIONS[keyword].flag.key and value is not False and (value is not None or keyword == "workload")
    }


def _as_in_plan(value: object) -> object:
    return tuple(value) if isinstance(value, list) else os.fspath(value) if isinstance(value, PathLike) else value


def _ssh_config(path: StrPath) -> str:
    if not os.path.isfile(path):
        raise UsageError(Message(Option("ssh_config"), f" {path}: no such file (or it is a folder)"))
    return os.path.realpath(path)


def _name(name: str) -> str:
    folders.check_name(name)
    return name


_AS_IN_PLAN: dict[str, Callable[[Any], object]] = {
    "name": _name,
    "ssh_config": _ssh_config,
    "schedule": lambda path: str(schedule_file(Path(path)).resolve()),
    "faults": lambda fault_types: tuple(
        fault_type.strip() for fault_type in (fault_types.split(",") if isinstance(fault_types, str) else fault_types)
    ),
    "bug": lambda bug: "" if bug == "none" else bug,
    "guarantees": lambda guarantees: custom.guarantee_references(guarantees) or None,
    "workload": custom.workload_reference,
}
"""By keyword, how a value becomes that of the plan, for those that are not stored as they are."""


def _load_custom_code(plan: plans.Plan, plan_file: Path | None) -> Iterator[Text]:
    """Refuses a workload that cannot be loaded, and likewise a promise, unless it only comes from an earlier run."""
    try:
        if plan.workload.custom_client:
            custom.load(plan.workload.custom_client, "workload")
    except UsageError as error:
        raise UsageError(
            error.message,
            remedy=Message(
                "Choose another workload with ", Option("workload"), ", or use ", Option("workload"), " default."
            ),
        ) from None
    for reference in plan.guarantees or ():
        try:
            custom.load(reference, "guarantee")
        except UsageError as error:
            if plan_file is not None and not provenance.in_run(plan_file):
                raise
            yield Message(
                f"this run cannot pass: {error.message}; use ",
                Option("guarantees", "none"),
                " to skip your custom guarantees",
            )


def _notices(plan: plans.Plan, time_limit: float | None) -> Iterator[Text]:
    """What the user may not expect of this run."""
    from onethrone.harness.runs.scheduling import (
        run_schedule,  # it loads paramiko, which a shell's completion cannot wait for
    )

    if plan.ensemble.bug:
        servers = "every server that supports it" if plan.hosts.systems else "every server"
        yield Message(
            f"the bug {plan.ensemble.bug} is planted in {servers}; use ", Option("bug", "none"), " to disable it"
        )
    if plan.nemesis.schedule and time_limit is not None:
        yield Message(Option("time_limit_s"), " has no effect, because the schedule determines how long the run lasts")
    yield from (f"warning: {weakness}" for weakness in run_schedule.weaknesses(plan))


def trust_of(options: Options) -> trust.Trust:
    """What the options say about a foreign plan: whether it is trusted, and which of its keys they replace."""
    hosts, system = _hosts(options), _text(options.get("system"))
    replaced = [OPTIONS[keyword].flag.key for keyword in _with_keys(options)]
    if hosts:
        replaced += [
            "hosts.ssh_config",
            "hosts.make",
            "hosts.names",
            *(["hosts.power_command"] if provisioners.parse(hosts).provisioned else []),
        ]
    if system and system_option.ensembles(system)[0].default:
        replaced += ["system", "hosts.systems"]
    return trust.Trust(bool(options.get("trust")), tuple(replaced))


def source_plan(
    plan_path: Path | None,
    schedule: Path | None,
    hosts: str | None,
    trusted: trust.Trust = trust.NO_TRUST,
    supplied: Supplies = NO_SUPPLIES,
) -> tuple[plans.Plan, list[Text]]:
    """The plan that the options change: the one that is given, or that of the schedule's run, and notices."""
    if not (plan_path or schedule or hosts):
        raise UsageError(
            "no hosts were specified",
            remedy=Message(
                "Use ",
                Option("hosts", "lab:5"),
                " for five throwaway hosts, ",
                Option("hosts", "n1,n2,n3"),
                " for your own hosts, or a ",
                Option("plan"),
                ".",
            ),
        )
    saved_plan = None if plan_path or schedule is None else _saved_plan(schedule, needed=not hosts)
    source = plan_path or saved_plan
    if supplied.uploads and not source:
        raise UsageError(
            "this option only applies to a pack that omits some files, and the schedule is not from such a pack",
            where=Option("upload"),
        )
    plan = load(source, trusted, of_run=saved_plan is not None, supplied=supplied) if source else plans.Plan()
    if not hosts:
        return plan, []
    notices: list[Text] = []
    tested = run_op.system_under_test(schedule_file(schedule).parent) if schedule and not source else None
    if tested is not None and tested != (plan.system, ""):
        program = f"{tested.system} with the planted bug {tested.bug}" if tested.bug else tested.system
        problem = f"{schedule} tested {program}, but has no plan.toml, so only "
        notices.append(Message(problem, Option("system"), " and ", Option("bug"), " determine what is tested now"))
    plan, left_out = _on_other_hosts(plan, provisioners.parse(hosts))
    if saved_plan is not None:
        if (saved_plan.parent / "simulated.json").exists():
            plan = plan.replace(name="")  # of the folder of simulated runs
        notices.append(f"using the plan {saved_plan} with the hosts {hosts}")
    if left_out:
        count = plural(len(plans.host_names(plan)), "host")
        notices.append(Message(f"the plan's {left_out} omitted, because ", Option("hosts"), f" specifies only {count}"))
    return plan, notices


def _checked(plan: plans.Plan, where: Path | str) -> plans.Plan:
    """The plan with a name and its default time limit.  Raises UsageError with everything that is wrong with it."""
    system = plans.system_of(checks.check(plan, where))
    # The timeouts of attached servers are not known yet.  And a limit of hours must not look like the user's choice.
    if not (plan.attach.enabled or run_length.is_too_slow(plan, system)):
        plan = plan.with_key("time.limit_s", plans.time_limit_s(plan, system))
    return checks.check(plan.replace(name=plan.name or system.profile().name), where)


def _with_spares(plan: plans.Plan, where: Path | str) -> plans.Plan:
    from onethrone.harness.runs.scheduling import (
        run_schedule,  # it loads paramiko, which a shell's completion cannot wait for
    )

    larger = run_schedule.with_spares(plan)
    return plan if larger is plan else checks.check(larger, where)


def schedule_file(path: Path) -> Path:
    """The file that `--schedule` means.  Raises UsageError."""
    return written_schedule.file_of(path, Option("schedule"))


def _saved_plan(schedule: Path, needed: bool) -> Path | None:
    """The plan of the run whose schedule it is."""
    saved_plan = schedule_file(schedule).parent / "plan.toml"
    if saved_plan.is_file():
        return saved_plan
    if needed:
        raise UsageError(
            Message(
                Option("schedule"),
                f" {schedule}: there is no plan.toml next to this schedule, so specify the hosts with ",
                Option("hosts"),
            )
        )
    return None


def _on_other_hosts(plan: plans.Plan, spec: HostSpec) -> tuple[plans.Plan, str]:
    """The plan on other hosts: the first takes the place of the first, and so on; and which hosts are left over."""
    try:
        new_spec = spec_with_spares(on_hosts(plan.hosts, spec))
        new_names = dict(zip(plans.all_hosts(plan), new_spec.names, strict=False))
        dropped = [name for name in plans.all_hosts(plan) if name not in new_names]
    except UsageError:  # it names no hosts
        new_names, dropped = {}, []

    def renamed(names: Iterable[str]) -> tuple[str, ...]:
        return tuple(new_names.get(name, name) for name in names if name not in dropped)

    old = plan.ensemble
    ensemble = msgspec.structs.replace(
        old,
        observers=renamed(old.observers),
        groups=tuple(group for group in map(renamed, old.groups) if group),
        weights={new_names.get(name, name): weight for name, weight in old.weights.items() if name not in dropped},
    )
    of_hosts = plan.hosts.systems
    named = [*old.observers, *(name for group in old.groups for name in group), *old.weights, *of_hosts]
    left_out = [name for name in dropped if name in named]
    subject = f"{', '.join(left_out)} {'is' if len(left_out) == 1 else 'are'}" if left_out else ""
    of_hosts = {new_names.get(name, name): system for name, system in of_hosts.items() if name not in dropped}
    hosts = msgspec.structs.replace(on_hosts(plan.hosts, spec), systems=of_hosts)
    return plan.replace(hosts=hosts, ensemble=ensemble), subject

"""`onethrone campaign`: start a campaign, resume one, or write a plan for one."""

from __future__ import annotations

import json
import os
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

import click

from onethrone.checker.history import JSON_ERRORS
from onethrone.harness import HarnessError, UsageError
from onethrone.harness.campaign import journal
from onethrone.harness.campaign import plan as plans
from onethrone.harness.campaign.controller import Controller
from onethrone.harness.campaign.plan import PLAN
from onethrone.harness.campaign.plan_template import TEMPLATE
from onethrone.harness.campaign.totals import quantity, read_totals
from onethrone.harness.campaign.verdict import CampaignVerdict, decide
from onethrone.harness.campaign.webhook import url_of
from onethrone.harness.cli.compile import suggest_compiling
from onethrone.harness.cli.options import MAX_DOWN, NEVER, OWN_HOSTS, RESULTS, TRUST, Duration
from onethrone.harness.common.progress import Progress
from onethrone.harness.plan import trust

DEFAULT = Path("campaign.toml")


@click.command()
@click.argument("path", metavar="[PLAN.toml|FOLDER]", required=False, type=click.Path(path_type=Path))
@click.option("--for", "length", metavar="8h", type=Duration(), help="Run for this long. Default: the plan's length.")
@click.option("--resume", is_flag=True, help="Continue the campaign in FOLDER. Default: the latest one.")
@OWN_HOSTS
@TRUST
@MAX_DOWN
@NEVER
@click.option("--init", is_flag=True, help="Write a commented plan to PLAN.toml (default: campaign.toml), and exit.")
@RESULTS
@click.option("--json", "as_json", is_flag=True, help="Print the result as one JSON object on standard output.")
@click.option("--quiet", is_flag=True, help="Print nothing but the result.")
def campaign(
    path: Path | None,
    length: float | None,
    resume: bool,
    own_hosts: bool,
    trusted: bool,
    max_down: int | None,
    never: tuple[str, ...],
    init: bool,
    results: Path,
    as_json: bool,
    quiet: bool,
) -> int:
    """Test for hours, on hosts and in the simulator in parallel, and write one report.

    \b
      onethrone campaign --init nightly.toml
      onethrone campaign nightly.toml --for 8h
      onethrone campaign --resume           after a kill, a reboot, or Ctrl-C
    """
    if init and resume:
        raise UsageError("--init writes a plan, and --resume continues a campaign; give one of them")
    if init and (max_down or never):
        raise UsageError("--init takes no limits", remedy="Set max_down and never under [hosts] in the plan it writes.")
    if init:
        return _init(path or DEFAULT, as_json)
    if resume:
        folder = _folder(path, results)
        plan = _resumed_plan(folder, trusted, own_hosts, max_down, never)
        url_of(plan)
        totals = read_totals(folder)
        remaining_s = plan.length_s - totals.active_s if length is None else length
        del totals
    else:
        plan = plans.with_limits(_new_plan(path, length, trusted), max_down, never)
        if own_hosts:
            plan = plans.with_consent(plan)
        url_of(plan)
        if plan.hosts.ensembles:
            from onethrone.harness.campaign import host_check

            host_check.check(plan, Progress(quiet=quiet).log)
        remaining_s, folder = plan.length_s, _create_folder(plan, results)
    return _run_session(folder, plan, max(0.0, remaining_s), resume, as_json, quiet)


def _resumed_plan(
    folder: Path, trusted: bool, own_hosts: bool, max_down: int | None, never: tuple[str, ...]
) -> plans.CampaignPlan:
    """The plan of a resumed campaign.  Its children only read it, so this is the one check of its origin."""
    from onethrone.harness.runs import consent

    path = folder / PLAN
    plan = plans.with_limits(plans.load(path, trust.Trust(trusted), resumed=folder), max_down, never)
    if own_hosts:
        plan = plans.with_consent(plan)
    elif plan.hosts.allowed != plans.read(path).hosts.allowed:  # it had consent, but not this user's
        consent.check_all(plans.hosts_of(plan, ensemble) for ensemble in plan.hosts.ensembles)
    if max_down or never:  # they also hold when it is resumed again
        try:
            trust.write(path, plan.to_toml(), sealed=not trusted)
        except OSError as error:
            raise UsageError(f"it cannot be written: {error.strerror}", where=str(path)) from None
    return plan


def _new_plan(path: Path | None, length: float | None, trusted: bool) -> plans.CampaignPlan:
    """The plan of a new campaign."""
    import msgspec

    if path is None and length is None and not DEFAULT.exists():
        raise UsageError(
            f"no plan is named, and there is no {DEFAULT} here",
            remedy="Write a plan with `onethrone campaign --init`, or give --for 1h to run the default plan that long.",
        )
    default = path is None and not DEFAULT.exists()
    plan = plans.CampaignPlan() if default else plans.load(path or DEFAULT, trust.Trust(trusted))
    if length is not None:
        plan = msgspec.structs.replace(plan, length=f"{length:g}s")
    return plan


def _create_folder(plan: plans.CampaignPlan, results: Path) -> Path:
    """Create the folder of a new campaign, with its complete plan."""
    from onethrone.harness.results import folder as folders

    run_folder = folders.create(results.resolve(), plan.name)
    try:
        (run_folder.path / "runs").mkdir()
        trust.write(run_folder.path / PLAN, plan.to_toml())
        (run_folder.path / journal.FILE).touch()  # whoever follows a link to a campaign finds its journal
        run_folder.begin()
    except OSError as error:
        run_folder.discard()
        raise UsageError(f"{run_folder.path}: cannot create the campaign there: {error.strerror}") from None
    return run_folder.path


def _run_session(
    folder: Path, plan: plans.CampaignPlan, length_s: float, resumed: bool, as_json: bool, quiet: bool
) -> int:
    from onethrone.harness.results import folder as folders

    log = Progress(quiet=quiet).log
    run_folder = folders.reopen(folder)
    session = Controller(folder, plan, length_s, log)
    log(f"this campaign is saved in {folder}, and its report in {folder / 'report.html'}")
    if length_s and plan.simulator.processes and not quiet:
        suggest_compiling()
    if resumed and length_s and plan.hosts.ensembles:  # the session has the lock: no other controller uses these hosts
        _check_again(plan, log)
    with run_folder.in_progress():
        totals = session.run()
    verdict = decide(plan, totals)
    return _print(verdict, _result(folder, verdict), as_json)


def check_campaign(folder: Path, as_json: bool) -> int:
    """Print the verdict that a campaign's journal gives so far, and return its exit code.  Raises UsageError."""
    verdict = decide(plans.read(folder / PLAN), read_totals(folder))
    return _print(verdict, _essentials(folder, verdict), as_json)


def _print(verdict: CampaignVerdict, result: dict[str, Any], as_json: bool) -> int:
    if as_json:
        click.echo(json.dumps(result))
    else:
        click.echo(result["summary"])
        for group in verdict.groups:
            planted = f" (planted: {group.failure.signature.bug})" if group.failure.signature.bug else ""
            signature, runs = group.failure.signature, quantity(sum(group.runs.values()), "run")
            click.echo(f"  {group.id}{planted}  {signature.name}, {runs}: {group.failure.message}")
        click.echo(result["report"])
    return verdict.exit_code


def _check_again(plan: plans.CampaignPlan, log: Callable[[str], None]) -> None:
    """Warn of unusable hosts, even with --quiet.  Refusing would leave aborted runs unjudged and workers idle."""
    from onethrone.harness.campaign import host_check

    try:
        host_check.check(plan, log)
    except (UsageError, HarnessError, OSError) as error:
        click.echo(f"onethrone: {error}", err=True)
        click.echo(
            "onethrone: the campaign continues and retries these hosts; runs that fail make it unknown", err=True
        )


def _result(folder: Path, verdict: CampaignVerdict) -> dict[str, Any]:
    """What `--json` prints: summary.json, if it could be written, or what the journal says."""
    result: dict[str, Any] = {}
    try:
        result = json.loads((folder / "summary.json").read_bytes())
        written = result["running"] is False
    except (OSError, *JSON_ERRORS, KeyError, TypeError):
        written = False
    if not written:  # what is there was written while the campaign ran
        print(f"onethrone: {folder}: the report could not be written; see .report/log there", file=sys.stderr)
    return result | _essentials(folder, verdict)


def _essentials(folder: Path, verdict: CampaignVerdict) -> dict[str, Any]:
    paths = {"campaign": str(folder), "folder": str(folder), "report": str(folder / "report.html")}
    return {"valid": verdict.valid, "summary": verdict.sentence, **paths}


def _init(path: Path, as_json: bool) -> int:
    try:
        fd = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o644)
        with os.fdopen(fd, "w", encoding="utf-8") as file:
            file.write(TEMPLATE.format(path=path))
    except FileExistsError:
        raise UsageError(f"{path}: there is a file already", remedy="Choose another name for the plan.") from None
    except OSError as error:
        raise UsageError(f"{path}: no plan can be written there: {error.strerror}") from None
    click.echo(json.dumps({"plan": str(path)}) if as_json else f"{path} is a plan; onethrone campaign {path}")
    return 0


def _folder(path: Path | None, results: Path) -> Path:
    """The folder of the campaign to resume: the named one, or the latest."""
    if path is not None:
        if not (path / journal.FILE).is_file():
            raise UsageError(f"{path}: this is not a campaign's folder: there is no {journal.FILE} in it")
        return path.resolve()
    journals = sorted(results.glob(f"*/*/{journal.FILE}"), key=lambda file: file.parent.name)
    journals = [file for file in journals if not file.parent.is_symlink()]
    if not journals:
        raise UsageError(f"{results}: there is no campaign to resume", remedy="Name its folder, or its --results.")
    return journals[-1].parent.resolve()

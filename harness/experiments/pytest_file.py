"""The pytest file that `shrink` writes for a case on hosts, in a folder that you can copy into your own tests.

    test/test_pysyncobj_durability.py      the system, its release and settings, and the faults as data
    test/test_pysyncobj_durability.toml    only if the plan has more than that, such as observers or bounds
    test/thing.toml, thing.files/          only for a system or a lease that a file describes

The rules:

1.  A case on hosts does not fail every time.  The test passes only after so many runs that a bad release would have
    failed one of them with a probability of 95 %, by the estimate that `bisect` uses.  The case's first failure
    does not count: of the many cases that a search tries, some fail by luck.
2.  A run counts only if it shows that the promise held.  Others are repeated a few times, and then the test fails.
3.  The test gives no consent to touch hosts.
4.  The case may come from anybody's run, so none of its text can become code.
"""

from __future__ import annotations

import json
import re
import shutil
import textwrap
import tomllib
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import msgspec
import tomli_w

from onethrone.checker.plural import plural
from onethrone.harness.experiments.bisect.search import miss_probability
from onethrone.harness.plan import trust
from onethrone.harness.plan.hosts import host_spec
from onethrone.harness.plan.schema import Plan
from onethrone.harness.results import version
from onethrone.harness.results.shrink_file import TEST, Case
from onethrone.harness.runs.dry_run import describe_fault
from onethrone.harness.systems import notation, registry
from onethrone.harness.systems.lease import file as system_file
from onethrone.nemesis.schedule import Schedule

MISS_MAX = 0.05
"""The accepted probability that the test passes on a bad release."""
RUNS_MAX = 60
WIDTH = 120

_TABLES = ("hosts", "attach", "ensemble", "time", "nemesis", "workload", "bounds")
_NOT_IN_PLAN = {
    "hosts": ("make", "simulated", "names", "ssh_config", "systems", "allowed", "allow_host_clock"),
    "time": ("limit_s",),
    "nemesis": ("kinds", "schedule", "triggers", "prefer"),
    "workload": ("client",),
}
"""Keys that the test itself states, that only matter for drawing faults, or that give consent."""

_TEMPLATE = '''"""{title}

{story}

Onethrone {version} wrote this test. It needs pytest and Onethrone. To run it, and to try another release:

    pytest {file}
    pytest {file} --onethrone-system {other_release}
"""

import warnings
{path_import}
import pytest

import onethrone
from onethrone.testing import held

{here}SYSTEM = {system}
SETTINGS = {settings}
PROMISE = {promise}

{arithmetic}
RUNS = {runs}
# A run that cannot tell, as on a starved machine, does not count. The test fails if there are more of those than this.
UNKNOWN_RUNS_MAX = {unknown_max}

SCHEDULE = {{
{schedule}
}}


@pytest.mark.onethrone(
    system=SYSTEM,
    settings=SETTINGS,
{keywords}
)
def test_{name}_holds(onethrone_options):
    unknown, passed = [], 0
    while passed < RUNS:
        run = onethrone.run(schedule=SCHEDULE, **onethrone_options)
        outcome = f"{{run.summary}}\\nreport: {{run.report}}\\nagain: {{run.command}}"
        if any(violation.promise == PROMISE for violation in run.violations):
            pytest.fail(f"{{PROMISE}} is broken. {{outcome}}", pytrace=False)
        if run.violations:
            warnings.warn(f"another promise is broken. {{outcome}}", stacklevel=1)
        if held(run, PROMISE):
            passed += 1
        else:
            unknown.append(outcome)
        if len(unknown) > UNKNOWN_RUNS_MAX:
            problem = f"{{len(unknown)}} runs cannot tell whether {{PROMISE}} holds."
            pytest.fail("\\n\\n".join([problem, *unknown]), pytrace=False)
'''


def runs_needed(failures: int, runs: int) -> int:
    """The number of runs for a case that failed in `failures` of `runs`.

    >>> runs_needed(3, 3), runs_needed(2, 3), runs_needed(1, 1), runs_needed(1, 3), runs_needed(1, 100)
    (3, 9, 19, 57, 60)
    """
    return next((count for count in range(1, RUNS_MAX) if _risk(failures, runs, count) <= MISS_MAX), RUNS_MAX)


def _risk(failures: int, runs: int, passes: int) -> float:
    return round(miss_probability(failures - 1, runs - 1, passes), 9)


def write(plan: Plan, schedule: Schedule, case: Case, story: str, out: Path) -> Path:
    """Replace the folder of the test in a case's folder `out`, and return the test's file.  Raises OSError."""
    folder = out / TEST
    if folder.exists():
        shutil.rmtree(folder)
    folder.mkdir()
    name = Path(plan.system).stem if notation.is_file(plan.system) else plan.system
    file = folder / f"test_{_identifier(name)}_{_identifier(case.promise)}.py"
    release, settings = _release_and_settings(plan)
    keywords = list(_keywords(plan))
    if rest := _rest_of_plan(plan):
        trust.write(file.with_suffix(".toml"), tomli_w.dumps(rest))
        keywords.append(f"plan=HERE / {_literal(file.with_suffix('.toml').name)},")
    is_file = notation.is_file(plan.system)
    if is_file:
        system_file.copy(Path(plan.system), folder / Path(plan.system).name, msgspec.structs.asdict(_settings(plan)))
    runs = runs_needed(case.failures, case.runs)
    text = _TEMPLATE.format(
        title=_prose(f"{name} {release} breaks {case.promise}.".replace("  ", " ")),
        story=_prose(story),
        version=version.number(),
        file=file.name,
        other_release=_prose(f"{Path(plan.system).name}@VERSION"),
        path_import="from pathlib import Path\n" if is_file or rest else "",
        here="HERE = Path(__file__).parent\n" if is_file or rest else "",
        system=_system(plan, release),
        settings=_literal(settings),
        promise=_literal(case.promise),
        arithmetic=_comment(_arithmetic(case.failures, case.runs, runs)),
        runs=runs,
        unknown_max=max(2, runs // 2),
        schedule=textwrap.indent("\n".join(_schedule(schedule, plan)), "    "),
        keywords=textwrap.indent("\n".join(keywords), "    "),
        name=_identifier(case.promise),
    )
    file.write_text(text, encoding="utf-8")
    return file


def _arithmetic(failures: int, tries: int, runs: int) -> str:
    factors = [f"{tries - failures + 1 + index}/{tries + 1 + index}" for index in range(runs)]
    product = " * ".join(factors if runs <= 5 else [*factors[:2], "...", factors[-1]])
    return (
        f"This schedule broke the promise in {failures} of {plural(tries, 'run')}. It was chosen for its first "
        f"failure, so only {failures - 1} of {tries - 1} count. By Laplace's rule of succession, that release then "
        f"passes {runs} runs in a row with a probability of {product} = {100 * _risk(failures, tries, runs):.1f} %."
    )


# ---- the plan --------------------------------------------------------------------------------------------------------


def _settings(plan: Plan) -> msgspec.Struct:
    return plan.system_settings or registry.load(plan.system).Settings()


def _release_and_settings(plan: Plan) -> tuple[str, dict[str, Any]]:
    """The release, also if it is today's default; and the other settings that differ from their defaults."""
    settings = msgspec.to_builtins(_settings(plan))
    release = settings.pop("version") if re.fullmatch(r"[\w.+!-]+", str(settings.get("version") or "")) else ""
    defaults = msgspec.to_builtins(registry.load(plan.system).Settings())
    return release, {key: value for key, value in settings.items() if value != defaults.get(key)}


def _system(plan: Plan, release: str) -> str:
    """An expression for the system in the notation of `--system`, with the copy of its file."""
    by_host = (f"{host}={system}" for host, system in plan.hosts.systems.items())
    text = ",".join([str(notation.SystemSpec(plan.system, release)), *by_host])
    if not notation.is_file(plan.system):
        return _literal(text)
    parts = [*text.split(plan.system), Path(plan.system).name]
    *around, name = (part.replace("{", "{{").replace("}", "}}") for part in parts)
    return "f" + _literal(f"{{HERE}}/{name}".join(around))


def _keywords(plan: Plan) -> Iterator[str]:
    spec = host_spec(plan.hosts)
    consent = "" if spec.provisioned else "  # they need --onethrone-yes-i-own-these-hosts"
    yield f"hosts={_literal(spec.text if spec.provisioned else ','.join(spec.names))},{consent}"
    yield f"seed={plan.seed},"
    paths = {"ssh_config": plan.hosts.ssh_config, "promises": plan.promises, "workload": plan.workload.client}
    for keyword, value in paths.items():
        if value:
            is_local = "/" in str(value)
            yield f"{keyword}={_literal(value)}," + ("  # change this path on another machine" if is_local else "")


def _rest_of_plan(plan: Plan) -> dict[str, Any]:
    """The tables with the keys that differ from their defaults, and that the test does not state."""
    document, defaults = tomllib.loads(plan.to_toml()), tomllib.loads(Plan().to_toml())
    rest: dict[str, Any] = {}
    for table in _TABLES:
        for key, value in document[table].items():
            if value != defaults[table].get(key) and key not in _NOT_IN_PLAN.get(table, ()):
                rest.setdefault(table, {})[key] = value
    if rest:  # other keys name these hosts
        spec = host_spec(plan.hosts)
        rest["hosts"] = rest.get("hosts", {}) | ({"make": spec.text} if spec.provisioned else {"names": spec.names})
    return rest


def _schedule(schedule: Schedule, plan: Plan) -> Iterator[str]:
    document = json.loads(schedule.to_json())
    unused = ("schema", "faults", *(() if plan.nemesis.repeat == "times" else ("waited_s",)))
    yield from (f"{_literal(key)}: {_literal(value)}," for key, value in document.items() if key not in unused)
    yield '"faults": ['
    for fault, record in zip(schedule.faults, document["faults"], strict=True):
        record["for_s"] = fault.for_s
        yield textwrap.indent(_comment(f"At {fault.at_s:g} s: {describe_fault(schedule, fault)}."), "    ")
        if len(line := f"    {_literal(record)},") <= WIDTH - 4:
            yield line
        else:
            yield from ("    {", *(f"        {_literal(key)}: {_literal(record[key])}," for key in record), "    },")
    yield "],"


# ---- text that cannot become code ------------------------------------------------------------------------------------


def _literal(value: object) -> str:
    if isinstance(value, dict):
        return f"{{{', '.join(f'{_literal(key)}: {_literal(part)}' for key, part in value.items())}}}"
    if isinstance(value, list | tuple):
        return f"[{', '.join(map(_literal, value))}]"
    return json.dumps(value, ensure_ascii=False) if isinstance(value, str) and value.isprintable() else ascii(value)


def _printable(line: str) -> str:
    return "".join(character if character.isprintable() else " " for character in line)


def _comment(text: str) -> str:
    return textwrap.fill(_printable(text), WIDTH - 8, initial_indent="# ", subsequent_indent="# ")


def _prose(text: str) -> str:
    """Text for the docstring."""
    lines = (textwrap.fill(_printable(line), WIDTH - 4, subsequent_indent=" " * 12) for line in text.splitlines())
    return "\n".join(lines).replace("\\", "/").replace('"', "'")


def _identifier(text: str) -> str:
    return re.sub(r"\W", "_", text, flags=re.ASCII)[:80]

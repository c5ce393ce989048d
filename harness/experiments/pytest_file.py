"""The pytest file that `shrink` writes for a case on hosts, in a folder that you can copy into your own tests.

    test/test_pysyncobj_durability.py      the system, its release and settings, and the faults as data
    test/test_pysyncobj_durability.toml    only if the plan has more than that, such as observers or bounds
    test/thing.toml, thing.files/          only for a system file that has no original here (`plan.originals`)
    .packed-test/                          for a pack, if the test needs the user's files: it runs that copy instead

The rules:

1.  A case on hosts does not fail every time.  The test passes only after so many runs that a bad release would have
    failed one of them with a probability of 95 %, by the estimate that `bisect` uses.  The case's first failure
    does not count: of the many cases that a search tries, some fail by luck.
2.  A run counts only if it shows that the promise held.  Others are repeated a few times, and then the test fails.
3.  The test gives no consent to touch hosts.
4.  The case may come from anybody's run, so none of its text can become code.
5.  The test runs the user's current code, so that a fix makes it pass.  It names that code relative to one folder, the
    *project*, which it finds relative to itself.  A test that can only run a copy warns of that.
"""

from __future__ import annotations

import json
import os
import re
import shutil
import sys
import textwrap
import tomllib
from collections.abc import Callable, Iterator
from pathlib import Path
from types import ModuleType
from typing import Any, NamedTuple

import msgspec
import tomli_w

from onethrone.checker.plural import plural
from onethrone.harness.experiments.bisect.search import miss_probability
from onethrone.harness.plan import custom, originals, trust
from onethrone.harness.plan.hosts import host_spec
from onethrone.harness.plan.originals import Original
from onethrone.harness.plan.schema import Plan
from onethrone.harness.results import version
from onethrone.harness.results.shrink_file import PACKED_TEST, TEST, Case
from onethrone.harness.runs.dry_run import describe_fault
from onethrone.harness.systems import notation, registry
from onethrone.harness.systems.lease import file as system_file
from onethrone.nemesis.schedule import Schedule

MISS_MAX = 0.05
"""The accepted probability that the test passes on a bad release."""
RUNS_MAX = 60
WIDTH = 120

_TABLES = ("hosts", "attach", "ensemble", "time", "nemesis", "workload", "deadlines", "limits")
_NOT_IN_PLAN = {
    "hosts": ("make", "simulated", "names", "ssh_config", "systems", "allowed", "allow_host_clock"),
    "time": ("limit_s",),
    "nemesis": ("faults", "schedule", "scenarios"),
    "workload": ("client",),
}
"""Keys that the test itself states, that only matter for drawing faults, or that give consent."""

_TEMPLATE = '''"""{title}

{explanation}

Onethrone {version} wrote this test. It needs pytest and Onethrone. To run it:

    pytest {file}{other_release}
"""

{imports}

{definitions}
SETTINGS = {settings}
GUARANTEE = {guarantee}

{arithmetic}
RUNS = {runs}
# A run that cannot tell, as on a starved machine, does not count. The test fails if there are more of those than this.
UNKNOWN_RUNS_MAX = {unknown_max}

SCHEDULE = {{
{schedule}
}}


@pytest.mark.onethrone(
    settings=SETTINGS,
{keywords}
)
def test_{name}_holds({fixtures}):
{preparation}    unknown, passed = [], 0
    while passed < RUNS:
        run = onethrone.run(schedule=SCHEDULE, **onethrone_options)
        outcome = f"{{run.summary}}\\nreport: {{run.report}}\\nagain: {{run.command}}"
        if any(violation.guarantee == GUARANTEE for violation in run.violations):
            pytest.fail(f"{{GUARANTEE}} is broken. {{outcome}}", pytrace=False)
        if run.violations:
            warnings.warn(f"another promise is broken. {{outcome}}", stacklevel=1)
        if held(run, GUARANTEE):
            passed += 1
        else:
            unknown.append(outcome)
        if len(unknown) > UNKNOWN_RUNS_MAX:
            problem = f"{{len(unknown)}} runs cannot tell whether {{GUARANTEE}} holds."
            pytest.fail("\\n\\n".join([problem, *unknown]), pytrace=False)
'''

_PROJECT = """
# This test runs your current code. It finds these files even if you move its folder within your project.
FILES = {files}
PROJECT = find_project(HERE, {path}, FILES, written_in={written_in})
"""
_ENTER_PROJECT = """\
    if missing := [name for name in FILES if not (PROJECT / name).exists()]:
        problem = f"This test runs your current code, but {PROJECT} has no {missing[0]}."
        pytest.fail(f"{problem} Restore it, or correct PROJECT and the paths in {__file__}.", pytrace=False)
    monkeypatch.chdir(PROJECT)
"""
_SET_ENVIRONMENT = """\
    for name, default in ENVIRONMENT.items():
        monkeypatch.setenv(name, os.environ.get(name, default))
"""
_WARN_OF_COPY = """\
    if str(onethrone_options["system"]).startswith(f"{HERE}/"):
        remedy = "To test your current code, give its system file to --onethrone-system."
        warnings.warn(f"This test runs the copy of the code in {HERE}. {remedy}", stacklevel=1)
"""


def runs_needed(failures: int, runs: int) -> int:
    """The number of runs for a case that failed in `failures` of `runs`.

    >>> runs_needed(3, 3), runs_needed(2, 3), runs_needed(1, 1), runs_needed(1, 3), runs_needed(1, 100)
    (3, 9, 19, 57, 60)
    """
    return next((count for count in range(1, RUNS_MAX) if _risk(failures, runs, count) <= MISS_MAX), RUNS_MAX)


def _risk(failures: int, runs: int, passes: int) -> float:
    return round(miss_probability(failures - 1, runs - 1, passes), 9)


def write(plan: Plan, schedule: Schedule, case: Case, explanation: str, out: Path) -> Path:
    """Replace the folder of the test in a case's folder `out`, and return the test's file.  Raises OSError."""
    for folder in (out / TEST, out / PACKED_TEST):
        if folder.exists():
            shutil.rmtree(folder)
    original = originals.of(Path(plan.system), _values(plan)) if notation.is_file(plan.system) else None
    if original or _code(plan, None, _values(plan), out).files:
        _write(plan, schedule, case, explanation, out / PACKED_TEST, None)
    return _write(plan, schedule, case, explanation, out / TEST, original)


def _write(
    plan: Plan, schedule: Schedule, case: Case, explanation: str, folder: Path, original: Original | None
) -> Path:
    folder.mkdir()
    name = Path(plan.system).stem if notation.is_file(plan.system) else plan.system
    file = folder / f"test_{_identifier(name)}_{_identifier(case.guarantee)}.py"
    release, settings = _release_and_settings(plan, original)
    code = _code(plan, original, settings, folder.resolve())
    if folder.name == PACKED_TEST:
        code = code.without_project()
    if code.is_copy:
        system_file.copy(Path(plan.system), folder / Path(plan.system).name, _values(plan))
    definitions, keywords = list(code.definitions()), list(_keywords(plan, code))
    if original and "candidate" in original.options:
        keywords[:0] = [f"{keyword}={code.literal(value)}," for keyword, value in original.options.items()]
    else:
        keywords.insert(0, "system=SYSTEM,")
        by_host = (f"{host}={system}" for host, system in plan.hosts.systems.items())
        definitions.append(
            f"SYSTEM = {code.literal(','.join([str(notation.SystemSpec(plan.system, release)), *by_host]))}"
        )
    if rest := _rest_of_plan(plan):
        trust.write(file.with_suffix(".toml"), tomli_w.dumps(rest))
        keywords.append(f"plan=HERE / {_literal(file.with_suffix('.toml').name)},")
    runs = runs_needed(case.failures, case.runs)
    other_release = f"\n    pytest {file.name} --onethrone-system {_prose(Path(plan.system).name)}@VERSION"
    text = _TEMPLATE.format(
        title=_prose(f"{name} {release} breaks {case.guarantee}.".replace("  ", " ")),
        explanation=_prose(explanation),
        version=version.number(),
        file=file.name,
        other_release=other_release if release else "",
        imports="\n".join(code.imports()),
        definitions="\n".join(definitions),
        settings=code.literal(settings),
        guarantee=_literal(case.guarantee),
        arithmetic=_comment(_arithmetic(case.failures, case.runs, runs)),
        runs=runs,
        unknown_max=max(2, runs // 2),
        schedule=textwrap.indent("\n".join(_schedule(schedule, plan)), "    "),
        keywords=textwrap.indent("\n".join(keywords), "    "),
        name=_identifier(case.guarantee),
        fixtures="onethrone_options" + (", monkeypatch" if code.files else ""),
        preparation=code.preparation(),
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


# ---- the user's code -------------------------------------------------------------------------------------------------


class _Code(NamedTuple):
    """How the test in the folder `here` reaches the code that it runs."""

    here: Path
    project: Path
    files: list[str]
    """What it needs of the project, relative to that.  A test without any has no project."""
    paths: dict[str, tuple[str, str]]
    """What to write for an absolute path: a constant of the test, and the path from there."""
    environment: dict[str, str]
    is_copy: bool

    def without_project(self) -> _Code:
        """For a pack, whose receiver has no such project.  `harness.pack` replaces the absolute paths with markers."""
        return self._replace(files=[], paths={path: new for path, new in self.paths.items() if new[0] == "HERE"})

    def imports(self) -> Iterator[str]:
        if self.environment:
            yield "import os"
        yield "import warnings\nfrom pathlib import Path\n\nimport pytest\n\nimport onethrone"
        yield f"from onethrone.testing import {'find_project, ' if self.files else ''}held"

    def definitions(self) -> Iterator[str]:
        yield "HERE = Path(__file__).parent"
        if self.files:
            shared = Path(os.path.commonpath([self.project, self.here]))
            yield _PROJECT.format(
                files=_literal(self.files),
                path=_literal(os.path.relpath(self.project, self.here)),
                written_in=_literal(os.path.relpath(self.here, shared.parent)),
            )
        if self.environment:
            yield "# What the Compose file took from the shell of the failing run. Your own values come first."
            yield f"ENVIRONMENT = {self.literal(self.environment)}"

    def preparation(self) -> str:
        steps = {_ENTER_PROJECT: self.files, _SET_ENVIRONMENT: self.environment, _WARN_OF_COPY: self.is_copy}
        return "".join(step for step, is_needed in steps.items() if is_needed)

    def literal(self, value: object) -> str:
        """An expression for a value, in which no path of the user's code is absolute."""
        return _literal(value, self._text)

    def _text(self, text: str) -> str:
        known = "|".join(map(re.escape, sorted(self.paths, key=len, reverse=True))) or "(?!)"
        first, *rest = re.split(rf"(?<![\w./-])({known})(?![\w.-])", text)
        template = _without_fields(first)
        for path, after in zip(rest[::2], rest[1::2], strict=True):
            constant, relative = self.paths[path]
            template += f"{{{constant}}}" + _without_fields(f"/{relative}".removesuffix("/.") + after)
        return f"f{_quoted(template)}" if rest else _quoted(text)


def _code(plan: Plan, original: Original | None, settings: dict[str, Any], here: Path) -> _Code:
    """The project is the original's folder, or that from which a plug-in was imported, or that of any other file."""
    systems = [notation.name_in(text) for text in (plan.system, *plan.hosts.systems.values())]
    modules = [sys.modules.get(name.partition(":")[0]) for name in systems if ":" in name]
    plug_ins = [Path(module.__file__) for module in modules if module and module.__file__ and _is_local(module)]
    needed = [Path(os.path.normpath(Path(original.folder, name))) for name in original.needed] if original else []
    needed += [*plug_ins, *custom.files_of(plan)]
    needed += [Path(name) for name in systems if notation.is_file(name) and name != plan.system]
    needed += _paths_in_working_directory([plan.hosts.ssh_config, *settings.values()])
    project = Path(original.folder) if original else needed[0].parent if needed and not plug_ins else Path.cwd()
    relative = {str(path): os.path.relpath(path, project) for path in needed}
    paths = {path: ("PROJECT", name) for path, name in relative.items()}
    if needed and project != project.parent:
        paths[str(project)] = ("PROJECT", ".")
    if is_copy := notation.is_file(plan.system) and not original:
        paths[plan.system] = ("HERE", Path(plan.system).name)
    elif original and "system" in original.options:
        paths[plan.system] = ("PROJECT", original.options["system"])
    return _Code(here, project, list(relative.values()), paths, original.environment if original else {}, is_copy)


def _is_local(module: ModuleType) -> bool:
    """Whether it was imported from the working directory, and not from a virtual environment in there."""
    top, file = Path.cwd() / module.__name__.partition(".")[0], Path(module.__file__ or "")
    return file == top.with_suffix(".py") or file.is_relative_to(top)


def _paths_in_working_directory(values: list[Any]) -> list[Path]:
    """Such a value is a file of the user's, like a build.  Any other path may be one on the hosts."""
    items = [item for value in values for item in (value if isinstance(value, list | tuple) else [value])]
    return [Path(item) for item in items if str(item).startswith(f"{Path.cwd()}/") and os.path.exists(item)]


# ---- the plan --------------------------------------------------------------------------------------------------------


def _settings(plan: Plan) -> msgspec.Struct:
    return plan.system_settings or registry.load(plan.system).Settings()


def _values(plan: Plan) -> dict[str, Any]:
    return msgspec.structs.asdict(_settings(plan))


def _release_and_settings(plan: Plan, original: Original | None) -> tuple[str, dict[str, Any]]:
    """The release, also if it is today's default; and the other settings that differ from their defaults.

    The default release of the user's own file is left out, since a new one there may be the fix.
    """
    settings = msgspec.to_builtins(_settings(plan))
    defaults = msgspec.to_builtins(registry.load(plan.system).Settings())
    is_stated = not original or ("system" in original.options and settings.get("version") != defaults.get("version"))
    has_release = is_stated and re.fullmatch(r"[\w.+!-]+", str(settings.get("version") or ""))
    release = settings.pop("version") if has_release else ""
    return release, {key: value for key, value in settings.items() if value != defaults.get(key)}


def _keywords(plan: Plan, code: _Code) -> Iterator[str]:
    spec = host_spec(plan.hosts)
    consent = "" if spec.provisioned else "  # they need --onethrone-yes-i-own-these-hosts"
    yield f"hosts={_literal(spec.text if spec.provisioned else ','.join(spec.names))},{consent}"
    yield f"seed={plan.seed},"
    paths = {"ssh_config": plan.hosts.ssh_config, "guarantees": plan.guarantees, "workload": plan.workload.client}
    yield from (f"{keyword}={code.literal(value)}," for keyword, value in paths.items() if value)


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


def _quoted(text: str) -> str:
    return json.dumps(text, ensure_ascii=False) if text.isprintable() else ascii(text)


def _without_fields(text: str) -> str:
    """Text for an f-string."""
    return text.replace("{", "{{").replace("}", "}}")


def _literal(value: object, of_text: Callable[[str], str] = _quoted) -> str:
    if isinstance(value, dict):
        return f"{{{', '.join(f'{_literal(key)}: {_literal(part, of_text)}' for key, part in value.items())}}}"
    if isinstance(value, list | tuple):
        return f"[{', '.join(_literal(item, of_text) for item in value)}]"
    return of_text(value) if isinstance(value, str) else ascii(value)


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

"""Loads custom guarantees and workloads (docs/custom-checks.md). A plan names each by a *reference*:

    no-lost-puts                       a name in a plug-in's `guarantees` or `workloads`
    mypackage.checks:no_lost_puts      in a module that is installed, or in the working directory
    /home/me/checks.py:no_lost_puts    in a file

The rules:

1.  A function or class that is passed to the Python API also gets a reference. As long as the object exists, loading
    that reference in this process returns the same object.
2.  Another process can load the object only if it has a name in its module. A lambda or a closure has none, and its
    reference ends in `#` and a number.
3.  Loading runs code, so a reference from a run's folder needs trust (`harness.plan.trust`). A plug-in does not.
"""

from __future__ import annotations

import functools
import importlib
import importlib.util
import inspect
import itertools
import re
import sys
import sysconfig
import threading
import weakref
from collections.abc import Callable, Iterable, Mapping, Sequence
from pathlib import Path
from types import ModuleType
from typing import TYPE_CHECKING, Any, Literal

from onethrone import _user_text
from onethrone._migrations import histories, old_names
from onethrone.checker import catalog
from onethrone.checker.guarantees import custom
from onethrone.checker.model.results import Result
from onethrone.checker.model.schema import CLIENT_TIMEOUT_S
from onethrone.extension import ExtensionPoint, Loader, Named, by_name
from onethrone.harness import UsageError
from onethrone.harness.plan import fault_names, toml_document, trust
from onethrone.harness.plan.options import DEFAULT_WORKLOAD, NO_WORKLOAD
from onethrone.harness.plan.schema import Plan
from onethrone.harness.results import run_op
from onethrone.harness.systems import registry
from onethrone.harness.util.filesystem import files
from onethrone.harness.util.formats.toml import did_you_mean
from onethrone.harness.workloads.endpoints import Endpoint
from onethrone.harness.workloads.workers import WorkloadOptions
from onethrone.nemesis.faults import fault_type_hint

if TYPE_CHECKING:
    from onethrone.harness.workloads.custom import Client, CustomOperations, CustomWorkload

Kind = Literal["guarantee", "workload"]

_INSTALLED: dict[Kind, ExtensionPoint[Named[object]]] = {
    "guarantee": ExtensionPoint("guarantees"),
    "workload": ExtensionPoint("workloads"),
}
_objects: weakref.WeakValueDictionary[str, Any] = weakref.WeakValueDictionary()
_numbers = itertools.count(1)
_import_lock = threading.RLock()


def installed(kind: Kind) -> dict[str, Loader[object]]:
    """Returns the loader of each custom guarantee or workload that a plug-in declares, by name."""
    return {name: load for name, (_, load) in by_name(_INSTALLED[kind]).items()}


def name_of(reference: str) -> str:
    """Returns the name under which a custom guarantee appears in verdicts and reports.

    >>> name_of("checks.py:no_lost_puts"), name_of("test_a.py:test_b.<locals>.<lambda>#2")
    ('no-lost-puts', 'lambda')
    """
    name = reference.rpartition(":")[2].rpartition(".")[2].partition("#")[0] if ":" in reference else reference
    return re.sub(r"[\W_]+", "-", name).strip("-")[:100] or "own"


def guarantee_references(guarantees: Iterable[custom.GuaranteeFunction | str]) -> tuple[str, ...]:
    """Returns the references of guarantees that are given as functions or as text, without duplicates or "none".

    Raises UsageError if a guarantee cannot be loaded, or if its name is already taken.
    """
    if isinstance(guarantees, str) or not isinstance(guarantees, Iterable):
        guarantees = [guarantees]
    references = tuple(_reference(guarantee, "guarantee") for guarantee in guarantees if guarantee != "none")
    references = tuple(dict.fromkeys(references))
    for problem in name_problems(references):
        raise UsageError(problem)
    return references


def workload_reference(workload: Callable[[], Client] | str | None) -> str | None:
    """Returns the plan's `[workload] client` for a class or a reference. Raises UsageError.

    None and "none" (no clients) give "none". "default" (the built-in clients) gives None.
    """
    if workload in (None, NO_WORKLOAD):
        return NO_WORKLOAD
    return None if workload == DEFAULT_WORKLOAD else _reference(workload, "workload")


def workload_of(
    plan: Plan,
    endpoints: Mapping[str, Endpoint],
    operations: CustomOperations,
    is_member: Callable[[str], bool] = lambda _: True,
) -> CustomWorkload:
    """Creates the plan's custom workload without starting it. Raises UsageError."""
    from onethrone.harness.workloads.custom import CustomWorkload

    table = plan.workload
    options = WorkloadOptions(
        table.workers, table.rate_per_s, table.deadline_s or CLIENT_TIMEOUT_S, plan.seed, is_member
    )
    return CustomWorkload(load(table.custom_client, "workload"), endpoints, operations, options)


def files_of(plan: Plan) -> list[Path]:
    """Returns the Python files of the plan's custom guarantees and workload, for those that are referenced by path."""
    modules = (reference.rpartition(":")[0] for reference in (*(plan.guarantees or ()), plan.workload.custom_client))
    return [Path(module) for module in modules if module.endswith(".py")]


def name_problems(references: Iterable[str], plugins: Sequence[str] = ()) -> list[str]:
    """Returns a message for each name that two of these guarantees share, or that the core or `plugins` have."""
    names = [name_of(reference) for reference in references]
    problems = []
    for name in dict.fromkeys(names):
        if names.count(name) > 1:
            problems.append(f"two guarantees are called {name}; rename one of them")
        elif name in (*catalog.guarantees(plugins), *old_names.REPLACED_GUARANTEES, *histories.MOVED_GUARANTEES):
            problems.append(f"a built-in guarantee is already called {name}; rename yours")
    return problems


def for_search(plan: Plan, guarantee: str) -> Plan:
    """Returns the plan without the custom guarantees that cannot be loaded, for a search that targets `guarantee`.

    Raises:
        UsageError: `guarantee` itself, or the custom workload, cannot be loaded.
    """
    if plan.workload.custom_client:
        load(plan.workload.custom_client, "workload")
    usable = []
    for reference in plan.guarantees or ():
        try:
            load(reference, "guarantee")
            usable.append(reference)
        except UsageError:
            if name_of(reference) == guarantee:
                raise
    return plan.replace(guarantees=tuple(usable) or None)


def load_guarantees(references: Iterable[str]) -> dict[str, custom.GuaranteeFunction | Result]:
    """Loads guarantees, and returns them by name for `checker.verdict.check`.

    A guarantee that cannot be loaded is replaced by an inconclusive result.
    """
    guarantees: dict[str, custom.GuaranteeFunction | Result] = {}
    for reference in references:
        name = name_of(reference)
        try:
            guarantees[name] = load(reference, "guarantee")
        except UsageError as error:
            guarantees[name] = custom.not_checked(name, error.message)
    return guarantees


def guarantees_of_run(
    path: Path, given: Iterable[custom.GuaranteeFunction | str] = (), *, trusted: bool = False
) -> dict[str, custom.GuaranteeFunction | Result]:
    """Loads the custom guarantees for checking a saved run again: those in its history, and the `given` ones.

    A given guarantee replaces the run's guarantee of the same name. Unless `trusted` is set, code that an untrusted run
    refers to is not loaded, and gets an inconclusive result. Raises UsageError.
    """
    guarantees = load_guarantees(guarantee_references(given))
    for name, reference in run_op.custom_guarantees(path).items():
        if name in guarantees:
            continue
        if trusted or ":" not in reference or reference in _sealed_guarantees(path if path.is_dir() else path.parent):
            (guarantees[name],) = load_guarantees([reference]).values()
        else:
            why = f"{reference!r} was not loaded because this run is untrusted; if you trust its code, add --trust"
            guarantees[name] = custom.not_checked(name, why)
    return guarantees


def _sealed_guarantees(folder: Path) -> list[Any]:
    """Returns the guarantee references in a run's plan.toml, or [] if that is unreadable or needs --trust."""
    file = folder / "plan.toml"
    try:
        document = trust.admit(file, toml_document.read(file, Plan), of_run=True, quiet=True)
    except UsageError:
        return []
    return guarantees if isinstance(guarantees := document.get("guarantees"), list) else []


def load(reference: str, kind: Kind) -> Any:
    """Imports and returns the guarantee function or the workload class that a reference names. Raises UsageError."""
    if (code := _objects.get(reference)) is not None:
        return _checked(code, kind)
    if ":" not in reference:
        return _checked(_load_installed(reference, kind), kind)
    module_name, _, name = reference.rpartition(":")
    if "#" in name:
        raise UsageError(
            f"{reference.rpartition('#')[0]} cannot be imported outside the process that started the run; "
            "define it at the top level of a module"
        )
    try:
        with _import_lock:
            module = _import(module_name)
    except (Exception, SystemExit) as error:  # noqa: BLE001 - the user's code may raise anything
        why = error.message if isinstance(error, UsageError) else custom.describe_error(error)
        raise UsageError(f"{reference} cannot be loaded: {why}") from None
    if (code := _attribute(module, name)) is None:
        raise UsageError(f"{module_name} has no {name!r}{did_you_mean(name, vars(module))}")
    return _checked(code, kind)


def _load_installed(name: str, kind: Kind) -> object:
    loaders = installed(kind)
    if name not in loaders:
        raise UsageError(
            f"no {kind} called {name!r} is installed{did_you_mean(name, loaders)}",
            remedy=f"To use your own {kind}, pass it as FILE.py:NAME or MODULE:NAME.",
        )
    try:
        return loaders[name]()
    except (Exception, SystemExit) as error:  # noqa: BLE001 - the user's code may raise anything
        raise UsageError(f"{name} cannot be loaded: {custom.describe_error(error)}") from None


def _checked(code: Any, kind: Kind) -> Any:
    """Returns `code` if it is a usable guarantee function or workload class, and raises UsageError otherwise."""
    name = getattr(code, "__name__", None) or repr(code)
    if kind == "guarantee" and (inspect.isclass(code) or not callable(code)):
        raise UsageError(f"{name} is not a guarantee; expected a function that takes the ops and yields violations")
    if kind == "guarantee" and (unknown := fault_names.unknown_in(code)):
        raise UsageError(
            f"the guarantee {name} names the unknown fault type {unknown[0]!r}{fault_type_hint(unknown[0])}",
            remedy="Correct the name. If it is one of your own operations, test `op.custom` in the same condition.",
        )
    if kind == "workload":
        from onethrone.harness.workloads.custom import Client

        if not (inspect.isclass(code) and issubclass(code, Client)):
            raise UsageError(f"{name} is not a workload; expected a subclass of onethrone.Client (not an instance)")
        for method in ("generate", "invoke"):
            if getattr(code, method) is getattr(Client, method):
                raise UsageError(f"the workload {name} must define the method {method}()")
    return code


def _attribute(module: ModuleType | None, name: str) -> Any:
    """Looks up a dotted name such as `Class.method` in a module. Returns None if it does not exist."""
    return functools.reduce(lambda owner, part: getattr(owner, part, None), name.split("."), module)


def _import(name: str) -> ModuleType:
    """Imports a file, or a module that is installed or in the working directory."""
    if name.endswith(".py"):
        return _import_file(Path(name).resolve())
    if "." in name and Path(name).is_file():
        raise UsageError("Python only imports a file whose name ends in .py, in lower case")
    if not all(part.isidentifier() for part in name.split(".")):
        raise UsageError("expected FILE.py:NAME or MODULE:NAME")
    registry.allow_imports(name, Path.cwd())
    return importlib.import_module(name)


def _import_file(file: Path) -> ModuleType:
    """Imports a file as pytest would: as part of its package, and with access to the modules next to that package."""
    if not file.is_file():
        raise UsageError("there is no such file")
    try:
        with files.open_file(file) as source:
            _user_text.refuse_utf16(source.read(2))
    except OSError as error:
        raise UsageError(str(error.strerror)) from None
    for module in list(sys.modules.values()):
        if isinstance(module, ModuleType) and vars(module).get("__file__") == str(file):
            return module
    root = next((folder for folder in file.parents if not (folder / "__init__.py").is_file()), file.parent)
    parts = file.relative_to(root).with_suffix("").parts
    registry.allow_imports(parts[0], root)
    if len(parts) > 1:
        module = importlib.import_module(".".join(parts).removesuffix(".__init__"))
        if _file_of(module) != file:
            raise UsageError(f"it is shadowed by another package called {parts[0]}")
        return module
    spec = importlib.util.spec_from_file_location(f"_onethrone_own_{next(_numbers)}", file)
    assert spec is not None
    assert spec.loader is not None
    module = sys.modules[spec.name] = importlib.util.module_from_spec(spec)
    try:
        spec.loader.exec_module(module)
    except BaseException:
        # Like `import`, leave no half-initialized module behind, even after Ctrl-C or the file's own `sys.exit`.
        del sys.modules[spec.name]
        raise
    return module


def _reference(code: Any, kind: Kind) -> str:
    """Returns the reference to save in a plan for a guarantee or workload, given as an object or as text.

    Text is loaded to validate it, and paths become absolute. An object is remembered, so that `load` returns it in this
    process. Raises UsageError.
    """
    if isinstance(code, str):
        reference = toml_document.absolute_reference(code, Path.cwd())
        loaded = load(reference, kind)
        module_name, colon, name = reference.rpartition(":")
        is_module = colon and not module_name.endswith(".py") and loaded is not _objects.get(reference)
        return f"{_location(sys.modules.get(module_name))}:{name}" if is_module else reference
    named = _checked(code, kind)
    while isinstance(named, functools.partial):
        named = named.func
    module = sys.modules.get(getattr(named, "__module__", ""))
    name = getattr(named, "__qualname__", type(named).__qualname__)
    is_findable = _attribute(module, name) is code and _is_importable(module)
    reference = f"{_location(module)}:{name}{'' if is_findable else f'#{next(_numbers)}'}"
    try:
        _objects[reference] = code
    except TypeError:
        raise UsageError(f"{name} cannot be used as a {kind}", remedy="Wrap it in a function.") from None
    return reference


def _file_of(module: ModuleType | None) -> Path | None:
    """Returns the resolved path of a module's `.py` file, or None if it has none."""
    file = getattr(module, "__file__", None)
    return Path(file).resolve() if file and file.endswith(".py") else None


def _location(module: ModuleType | None) -> str:
    """Returns the module part of a reference: the name of an installed module, or the file path of any other."""
    file = _file_of(module)
    is_installed = file is None or file.is_relative_to(Path(sysconfig.get_path("purelib")).resolve())
    return getattr(module, "__name__", "__main__") if is_installed else str(file)


def _is_importable(module: ModuleType | None) -> bool:
    """Returns True if another process can safely import the module.

    The main script needs a `__main__` guard, because importing it would otherwise start its run again.
    """
    if module is None or module.__name__ != "__main__":
        return module is not None
    file = _file_of(module)
    return file is not None and file.is_file() and b"__main__" in file.read_bytes()

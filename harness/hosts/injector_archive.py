"""Packs the injector for the hosts, together with the code that the run's plug-ins add to it."""

from __future__ import annotations

import contextlib
from collections.abc import Collection, Iterable
from types import ModuleType

from onethrone.extension import ExtensionPoint, Loader, with_needs
from onethrone.harness.util.formats import pyz
from onethrone.nemesis import injector
from onethrone.nemesis.fault_types.interface import FaultType
from onethrone.nemesis.faults import PLUGIN_FAULT_TYPES, DeclarationError, fault_types_of

HOST_CODE: ExtensionPoint[Loader[ModuleType]] = ExtensionPoint("host_code")


def injector_archive(plugins: Iterable[str] = ()) -> bytes:
    """Returns the injector as a `.pyz`, with the host code of these plug-ins and of those that they need."""
    names = [module.__name__ for module in _modules(plugins)]
    listing = {f"{injector.HOST_CODE_LIST}.py": f"MODULES = {names!r}\n".encode()}
    return pyz.build(injector.__name__, compiled=True, modules=names, files=listing)


def restoring_plugins() -> set[str]:
    """Returns the installed plug-ins whose host code may be needed to clean up after an unknown run."""
    from onethrone.nemesis.injector import host_code

    found = set()
    for plugin, load in HOST_CODE.installed():
        with contextlib.suppress(Exception):  # a broken plug-in must not keep anybody from healing their hosts
            if host_code.combined([load()]).restore:
                found.add(plugin)
    return found


def check_actions(plugins: Collection[str]) -> None:
    """Raises DeclarationError if a fault type of these plug-ins asks for an action that their injector lacks."""
    # A unit test covers the core's fault types, which spares most runs the import of the whole injector.
    if added := [fault_types_of(plugins)[named.name] for named in PLUGIN_FAULT_TYPES.of(plugins)]:
        require_actions(added, plugins)


def require_actions(fault_types: Iterable[FaultType], plugins: Iterable[str] = ()) -> None:
    """Raises DeclarationError unless an injector with these plug-ins has an action for each of the fault types."""
    from onethrone.nemesis.injector import host_code

    try:
        actions = host_code.combined(_modules(plugins)).all_actions()
    except TypeError as error:
        raise DeclarationError(str(error)) from error
    for fault_type in fault_types:
        is_for_injector = "by" not in fault_type.request and not fault_type.needs_controller
        if is_for_injector and (do := fault_type.request["do"]) not in actions:
            raise DeclarationError(
                f"{fault_type.name}: no injector action handles {do!r}; available actions: {', '.join(actions)}"
            )


def _modules(plugins: Iterable[str]) -> list[ModuleType]:
    return [load() for load in HOST_CODE.of(with_needs(plugins))]

"""Turns --store, --candidate and the related options into a temporary system file."""

from __future__ import annotations

import dataclasses
import os
from contextlib import ExitStack
from pathlib import Path

from onethrone.harness import Message, Option, Text, UsageError
from onethrone.harness.plan import original_system
from onethrone.harness.plan.model import Plan
from onethrone.harness.plan.option_steps import OptionSteps
from onethrone.harness.plan.options import OptionValues
from onethrone.harness.systems import notation
from onethrone.harness.util.filesystem import files
from onethrone.harness.util.formats import toml
from onethrone.plugins.leases.systems import file, from_options, stores
from onethrone.plugins.leases.systems.from_options import CandidateOptions
from onethrone.plugins.leases.systems.parts import is_lease
from onethrone.systems import Ensemble

EXAMPLE = Message(Option("store", "kubernetes"), " ", Option("candidate", "./my-operator"))
KEYWORDS = ("store", "candidate", "lease_time_s", "stores", "pypi", "upload", "probe")


class CandidateSteps(OptionSteps):
    """Makes the system of a lease test from its options."""

    def with_system(self, options: OptionValues, resources: ExitStack) -> tuple[OptionValues, list[Text]]:
        system, notices = system_for(options, resources)
        used = keywords_in(options)
        others = {keyword: value for keyword, value in options.items() if keyword not in used}
        return others | ({"system": system} if system else {}), notices

    def takes_uploads(self, options: OptionValues) -> bool:
        return bool(options.get("candidate"))

    def try_speedup(self, plan: Plan, *, needs_proof: bool) -> str | None:
        from onethrone.plugins.leases import lease_trial  # it imports what starts processes, which most commands skip

        return lease_trial.why_not_followed(plan, needs_proof=needs_proof)


def candidates_of(options: OptionValues) -> CandidateOptions:
    """Extracts the options that describe a lease test, such as --store and --candidate."""
    own = keywords_in(options)
    return CandidateOptions(
        os.fspath(options.get("store") or ""),
        options.get("candidate") or "",
        options.get("lease_time_s"),
        options.get("stores"),
        tuple(options["pypi"]) if "pypi" in own else (),
        tuple(os.fspath(path) for path in options["upload"]) if "upload" in own else (),
        options.get("probe") or "",
    )


def keywords_in(options: OptionValues) -> set[str]:
    """Returns the names of the options that are set and that describe a lease test, such as "candidate".

    Without --candidate, --upload and --pypi may belong to an application, and --upload may supply the files that a
    pack left out.
    """
    keywords = {keyword for keyword in KEYWORDS if options.get(keyword)}
    if "candidate" in keywords:
        return keywords
    if options.get("application"):
        return keywords - {"pypi", "upload"}
    if options.get("schedule") or options.get("plan"):
        return keywords - {"upload"}
    return keywords


def system_for(given: OptionValues, resources: ExitStack) -> tuple[str, list[Text]]:
    """Returns the system to test, in the notation of --system ("" if none is given), and notices for the user.

    For --candidate, this writes a temporary system file, which exists until `resources` is closed. Raises UsageError.
    """
    options, named = candidates_of(given), os.fspath(given.get("system") or "")
    if options == CandidateOptions():
        return named, []
    if options == CandidateOptions(pypi=options.pypi):
        message = Message(Option("pypi"), " needs ", Option("application"), ", or ", Option("candidate"))
        raise UsageError(message, remedy="Pass the command of the program that gets these packages, too.")
    if named:
        return _with_overrides(named, options), []
    require_both(options)
    document = from_options.document(options, Path.cwd())
    path = resources.enter_context(files.temporary_folder()) / f"{document['name']}.toml"
    path.write_bytes(from_options.to_toml(document))
    original_system.write_note(_original(options, document, path), path)
    notices: list[Text] = []
    sent = [*document.get("files", ()), *(entry.get("upload") for entry in document.get("programs", {}).values())]
    if names := [_path_on_hosts(Path(name)) for name in sent if name]:
        notices.append(Message(f"copying {', '.join(names)} to the candidates; add more files with ", Option("upload")))
    if options.lease_s is None:
        lease_s = stores.create(document["store"], Ensemble({})).default_lease_s
        notices.append(
            Message(
                f"assuming a lease of {lease_s:g} s; set your program's lease duration with ", Option("lease_time_s")
            )
        )
    return str(path), notices


def _original(options: CandidateOptions, document: toml.Document, path: Path) -> original_system.Original:
    """Returns the record of the options and files from which the temporary system file `path` was generated.

    Only the files that the options name count as needed, because a fix may well remove a module that they import.
    """
    keywords = {key: value for key, value in zip(KEYWORDS, dataclasses.astuple(options), strict=True) if value}
    entries = [*document.get("files", {}).values(), *document.get("programs", {}).values()]
    sent = [*(text for entry in entries for text in entry.values()), notation.file_in(document["store"])]
    names = [os.path.relpath(text) for text in sent if os.path.isabs(text)]
    named = [name for name in names if os.path.basename(name) in str(list(keywords.values()))]
    return original_system.build_original(path, Path.cwd(), keywords, named or names[:1])


def _path_on_hosts(path: Path) -> str:
    """Returns the path that an uploaded file has on the hosts: relative to the working directory, or else its name."""
    path = path.absolute()
    return str(path.relative_to(Path.cwd())) if path.is_relative_to(Path.cwd()) else path.name


def require_both(options: CandidateOptions) -> None:
    """Raises UsageError unless both --store and --candidate are given."""
    if not options.store and not options.candidate:
        remedy = Message(
            "Pass both, as in ",
            EXAMPLE,
            ". To change a setting of a plan or an earlier run, use ",
            Option("settings"),
            ".",
        )
        first = Option(_given(options)[0].keyword)
        raise UsageError(Message(first, " needs ", Option("store"), " and ", Option("candidate")), remedy=remedy)
    if not options.candidate:
        remedy = Message(
            "Pass the command that starts your program, as in ",
            Option("candidate"),
            " './my-operator'. To test the lock service itself, use ",
            Option("system"),
            ".",
        )
        raise UsageError(Message(Option("store"), " needs ", Option("candidate")), remedy=remedy)
    if not options.store:
        remedy = Message(
            "Name the lock service that your program uses: ", Option("store"), f" {'|'.join(stores.names())}."
        )
        raise UsageError(Message(Option("candidate"), " needs ", Option("store")), remedy=remedy)


def command_line_words(options: CandidateOptions) -> list[str]:
    """Returns the options as command-line arguments, such as `["--store", "etcd"]`."""
    return [word for option in _given(options) for word in (str(Option(option.keyword)), str(option.value))]


def _given(options: CandidateOptions) -> list[Option]:
    """Returns the options that have a value. Those that cannot be combined with a system file come first."""
    values = [
        ("candidate", options.candidate),
        *(("pypi", package) for package in options.pypi),
        *(("upload", path) for path in options.uploads),
        ("probe", options.probe),
        ("store", options.store),
        ("stores", options.stores),
        ("lease_time_s", options.lease_s and f"{options.lease_s:g}s"),
    ]
    return [Option(keyword, str(value)) for keyword, value in values if value]


def _with_overrides(system: str, options: CandidateOptions) -> str:
    """Returns `system` with --store, --stores and --lease-time appended as `/SETTING=VALUE`.

    Raises UsageError unless `system` is the system file of a lease test that reads those values from settings.
    """
    path, first = notation.file_in(system), _given(options)[0].keyword
    if first in ("candidate", "pypi", "upload", "probe") or not (path and is_lease(path)):
        remedy: Text = Message("Pass either a system, or options such as ", EXAMPLE, ".")
        raise UsageError(Message(Option(first), f" cannot be combined with the system {system}"), remedy=remedy)
    document = toml.read(Path(path), noun="system file")
    lease = document["lease"] if isinstance(document.get("lease"), dict) else {}
    store = notation.with_files(options.store, lambda name: str(Path(name).absolute()))
    for keyword, value, key, written, example in (
        ("store", store, "store", document["store"], "store"),
        ("stores", options.stores, "stores", document.get("stores"), "stores"),
        ("lease_time_s", options.lease_s, "[lease] duration_s", lease.get("duration_s"), "lease_s"),
    ):
        if value and not (setting := file.setting_in(written)):
            remedy = f'Edit the value in the file. Or set it to "{{{example}}}", and add {example} to [settings].'
            raise UsageError(
                f"cannot override {key}, because {path} does not read it from a setting",
                where=Option(keyword),
                remedy=remedy,
            )
        if value and "=" in str(value):
            raise UsageError(
                "this option cannot include settings when it overrides the lock service of a system file",
                where=Option(keyword),
                remedy=Message("Change settings with ", Option("settings"), "."),
            )
        system += f"/{setting}={value}" if value else ""
    return system

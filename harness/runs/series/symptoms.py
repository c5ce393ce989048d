"""Finds the symptoms of a failed run that its shrunk case no longer shows.

Shrinking only requires that the same guarantee is still violated. If a run hit two bugs, the smallest case may keep
just one of them, and its regression test then passes while the other bug remains. A symptom is missing if:

1.  the shrunk run has no finding with the same code; or
2.  the finding is about single servers that stay broken, and the shrunk run has fewer such servers. Host names are not
    compared, because the roles change from run to run.

Example: two replicas did not follow the primary, one because it could not start, and one because it lacked a WAL
segment. The shrunk run shows only the second. The missing symptom is "a member did not follow the leader (n1 and n3
originally, but only 1 server now)".
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from pathlib import Path

from onethrone.checker import catalog
from onethrone.checker.model.results import ViolationRecord
from onethrone.checker.text.plural import join_with_and, plural
from onethrone.checker.verdict import Verdict
from onethrone.harness.results import verdict_file

_OF_SINGLE_SERVERS = frozenset(
    {"cannot-start", "crash", "did-not-rejoin", "not-caught-up", "not-following", "not-rewound", "restart-loop"}
)
"""The codes of findings for which each server may have its own cause."""


def missing_symptoms(original: Path, shrunk: Iterable[Path], guarantees: Collection[str] = ()) -> list[str]:
    """Describes each symptom of the `original` run that none of the `shrunk` runs shows, the worst first.

    Only the violations of `guarantees` count, if any are given. The list is empty if a saved verdict cannot be read.
    """
    before, *after = (verdict_file.read(run / "results.json") for run in (original, *shrunk))
    verdicts = [verdict for verdict in after if verdict]
    if before is None or not after or len(verdicts) < len(after):
        return []
    kept = [_servers_by_code(verdict.findings) for verdict in verdicts]
    findings = [each for each in _symptoms(before, kept) if not guarantees or each.guarantee in guarantees]
    missing = []
    for code, servers in _servers_by_code(findings).items():
        title = catalog.title_of(code) or code
        most = max((len(each[code]) for each in kept if code in each), default=None)
        if most is None:
            missing.append(title)
        elif code in _OF_SINGLE_SERVERS and most < len(servers):
            names = join_with_and(sorted(servers))
            missing.append(f"{title} ({names} originally, but only {plural(most, 'server')} now)")
    return missing


def describe(missing: list[str]) -> str:
    """Returns sentences about the `missing` symptoms of a shrunk case, or "" if there are none."""
    if not missing:
        return ""
    return (
        f"The smallest case shows only some of the original symptoms. Missing: {'; '.join(missing)}. "
        "The rest may have another cause, so also repeat the original run after a fix."
    )


def _symptoms(original: Verdict, kept: list[dict[str, set[str]]]) -> list[ViolationRecord]:
    """Returns the original run's violations, or if it has none, its warnings that a shrunk run still shows.

    `kept` has a dict for each shrunk run, whose keys are the codes of that run's findings.
    """
    if original.violations:
        return list(original.worst_first)
    return [warning for warning in original.warnings if any(warning.code in each for each in kept)]


def _servers_by_code(findings: Iterable[ViolationRecord]) -> dict[str, set[str]]:
    """Maps each code among the findings to all servers that they name. Findings without a code are skipped."""
    servers: dict[str, set[str]] = {}
    for finding in findings:
        if finding.code:
            servers.setdefault(finding.code, set()).update(finding.servers)
    return servers

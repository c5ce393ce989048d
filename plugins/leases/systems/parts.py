"""What a lease test adds to a system's `Profile`."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from onethrone.harness.systems import registry
from onethrone.plugins.leases.checker.run_part import LeaseTerms
from onethrone.systems import Profile


@dataclass(frozen=True, kw_only=True)
class CandidateTraits:
    """Properties that all candidates for a lease share.

    Attributes:
        first_work_s: The maximum time in seconds from the start of the candidates until one works as leader.
        prints_act_lines: Whether they print `ACT` lines. If not, a pattern or a probe detects who works as leader.
        libraries: The candidates' programs and packages, each with its version, or "" if that is unknown.
        store_detect_s: The lock service's `Timing.detect_s`, if it is a replicated database, and otherwise 0.
    """

    first_work_s: float = 0.0
    prints_act_lines: bool = True
    libraries: Mapping[str, str] = field(default_factory=dict)
    store_detect_s: float = 0.0


@dataclass(frozen=True)
class LeaseProfile:
    """The part of a `Profile` that describes a lease-based election.

    Attributes:
        terms: The lease that the candidates compete for.
        candidates: For each candidate's host, the hosts of the lock service whose addresses it was given.
        traits: What all candidates have in common.
    """

    terms: LeaseTerms
    candidates: Mapping[str, Sequence[str]] = field(default_factory=dict)
    traits: CandidateTraits = field(default_factory=CandidateTraits)


def is_lease(name: str) -> bool:
    """Returns True if this is the path of a system file for a lease-based election. The file is not validated."""
    return "leases" in registry.plugins_of(name)


def lease_profile(profile: Profile) -> LeaseProfile | None:
    """Returns a profile's lease and candidates, or None if the servers elect a leader among themselves."""
    return profile.parts.get(LeaseProfile)


def terms_of(profile: Profile) -> LeaseTerms | None:
    """Returns the lease that the candidates compete for, or None if there is none."""
    part = lease_profile(profile)
    return part.terms if part else None


def candidates_of(profile: Profile) -> Mapping[str, Sequence[str]]:
    """Returns `LeaseProfile.candidates`, which is empty without a lease."""
    part = lease_profile(profile)
    return part.candidates if part else {}


def traits_of(profile: Profile) -> CandidateTraits:
    """Returns `LeaseProfile.traits`, or the defaults without a lease."""
    part = lease_profile(profile)
    return part.traits if part else CandidateTraits()


def lease_time_s(profile: Profile) -> float:
    """Returns the lease duration, which is the unit of time for its schedules, or 0 if there is no lease."""
    terms = terms_of(profile)
    return terms.duration_s if terms else 0.0

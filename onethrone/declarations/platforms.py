"""The declaration of a platform, which provides a run's hosts and starts its servers."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Generic, TypeVar

from onethrone.extension import Loader

Traits_co = TypeVar("Traits_co", covariant=True)
Platform_co = TypeVar("Platform_co", covariant=True)


@dataclass(frozen=True)
class PlatformLoaders(Generic[Traits_co, Platform_co]):
    """Loads a platform in two halves, so that reading a plan does not import the code that talks to hosts.

    Attributes:
        traits: Returns a function from a plan to its `PlatformTraits`, or to None if the plan runs elsewhere.
        platform: Returns the subclass of `Platform`.
    """

    traits: Loader[Traits_co]
    platform: Loader[Platform_co]

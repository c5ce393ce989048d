"""What other plug-ins offer to `dask`."""

from __future__ import annotations

import pytest

from onethrone.extension import Offer, PluginError
from onethrone.plugin import Plugin
from onethrone.plugins.dask.inputs import WorkerInputs, offered_inputs
from tests.support.plugins import installed_plugins


def test_an_offer_of_the_wrong_type_is_an_error() -> None:
    assert offered_inputs()
    plugin = Plugin(name="acme", summary="", offers=(Offer("dask", "acme", lambda: WorkerInputs),))
    with installed_plugins(plugin), pytest.raises(PluginError, match="a WorkerInputs is needed"):
        offered_inputs()

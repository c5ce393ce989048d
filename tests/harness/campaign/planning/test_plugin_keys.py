"""An outsider's plan keys and options reach a campaign's runs, without any code for campaigns."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import msgspec
import pytest

from onethrone.declarations.options import OptionGroup, PluginOption
from onethrone.declarations.plan_keys import KeyTrust, PlanKey
from onethrone.harness import UsageError
from onethrone.harness.campaign.planning import plan as plans
from onethrone.harness.campaign.planning import plugin_options
from onethrone.harness.plan.keys import PlanPart
from onethrone.harness.plan.schema import Plan, plugins_of
from onethrone.harness.reproduce.shrink_on_hosts.pytest_file import _rest_of_plan
from onethrone.plugin import Plugin
from tests.support.plugins import installed_plugins


class AcmeTable(msgspec.Struct, frozen=True):
    size: int = 1
    allow_wipe: bool = False


class AcmePart(PlanPart, frozen=True):
    acme: AcmeTable = AcmeTable()


@pytest.fixture(autouse=True)
def _acme() -> Iterator[None]:
    size = PluginOption("acme_size", int, "Set the size.", key="acme.size")
    plugin = Plugin(
        name="acme",
        summary="Has a size.",
        plan_keys=(PlanKey("acme", lambda: AcmePart, trust=KeyTrust(consent=("acme.allow_wipe",))),),
        options=(OptionGroup(heading="Acme", options=(size,), commands=("campaign",)),),
    )
    with installed_plugins(plugin):
        yield


def test_only_the_targets_that_name_a_plugin_use_it_also_after_saving(tmp_path: Path) -> None:
    targets = [{"name": "a", "acme": {"size": 7}}, {"name": "b", "plugins": ["acme"]}, {"name": "c"}]
    (tmp_path / plans.PLAN).write_text(plans.from_document({"targets": targets}).to_toml())
    plan = plans.read(tmp_path / plans.PLAN)
    runs = [run for target in plan.targets if (run := plans.any_run(plan, target))]
    assert [plugins_of(run) for run in runs] == [("acme",), ("acme",), ()]
    assert runs[0].parts.get(AcmePart) == AcmePart(AcmeTable(7))


def test_the_key_of_a_target_is_refused_at_the_top() -> None:
    with pytest.raises(UsageError, match="acme"):
        plans.from_document({"acme": {"size": 7}})


@pytest.mark.parametrize("size", [1, 3])
def test_an_option_overrides_only_its_own_key_even_with_the_default(size: int) -> None:
    options, table = {"acme_size": size}, {"acme": {"size": 7, "allow_wipe": True}}
    run = plugin_options.applied(Plan(), options)
    changed = plugin_options.with_keys(table, run, plugin_options.given(options, "target"))
    assert changed == {"acme": {"size": size, "allow_wipe": True}}


def test_a_regression_test_keeps_the_key_but_not_the_consent() -> None:
    assert _rest_of_plan(Plan().with_key("hosts.make", "lab:3").replace(acme=AcmeTable(7, allow_wipe=True)))[
        "acme"
    ] == {"size": 7}

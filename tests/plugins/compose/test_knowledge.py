"""What we know of a system in a Compose file is found by the name of its log format."""

from onethrone.plugins.compose import knowledge
from onethrone.plugins.compose.system import formats


def test_each_system_is_found_in_its_own_folder_or_in_the_catalog() -> None:
    names = [each.name for each in formats()]
    known = {
        name for name in names if knowledge.description(name) or knowledge.for_system(name) != knowledge.Knowledge()
    }
    assert known >= {"etcd", "zookeeper", "nats", "consul", "nomad", "mongodb", "kraft", "vault"}


def test_any_other_system_has_no_deadlines_and_no_clients() -> None:
    assumed = knowledge.inspect("patroni", {})
    assert assumed.no_deadlines
    assert assumed.no_clients

"""The interface for plug-ins that create a new type of host, such as `--hosts cloud:5`.

A provisioner turns a string such as "cloud:5" into hosts that OpenSSH can reach. Implement `Provisioner`:

    from onethrone.hosts import Hosts, HostSpec, parse_count

    class Cloud:
        scheme = "cloud"

        def parse(self, text):
            return HostSpec(self.scheme, tuple(f"c{n}" for n in range(1, parse_count(text) + 1)))

        def missing_tools(self):
            return []

        def up(self, spec, directory=None, *, persistent=False):
            directory = ...  # create the machines, and write an OpenSSH config for them
            return Hosts(spec.names, directory / "ssh_config", directory=directory)

        def down(self, directory):
            return ...  # remove the machines; False if the directory is not yours

        def list(self):
            return []

    PROVISIONER = Cloud()

Then declare the instance in your plug-in, under the name of its scheme:

    def _provisioner():
        from my_package.hosts import PROVISIONER

        return PROVISIONER

    PLUGIN = Plugin(name="cloud", summary="Creates cloud machines.", hosts=(Named("cloud", _provisioner),))

Raise `UsageError` for problems that the user can fix, and `HarnessError` for unexpected failures. See
`docs/system-plug-ins.md` for details.
"""

from onethrone.harness import HarnessError, UsageError
from onethrone.harness.hosts.provision.interface import (
    HOSTS_MAX,
    Hosts,
    HostSpec,
    MissingTool,
    PowerCommand,
    Provisioner,
    RunningHosts,
    SupportsBuild,
    parse_count,
)

__all__ = [
    "HOSTS_MAX",
    "HarnessError",
    "HostSpec",
    "Hosts",
    "MissingTool",
    "PowerCommand",
    "Provisioner",
    "RunningHosts",
    "SupportsBuild",
    "UsageError",
    "parse_count",
]

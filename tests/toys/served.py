"""`Claimant` with services, and with an order of starts: `onethrone run --system tests.toys.served:Served`.

Each of them waits for something else, or ends in another way:

    setup   a job, whose script is a setting
    store   waits for the job.  It is healthy once it listens, and exits with 3 when somebody connects
    n1      waits until the store is healthy.  Each of its restarts ends the store
    n2      exits at its first start, and its policy restarts it
    n3      waits until n1 has started
"""

from __future__ import annotations

from dataclasses import replace

from onethrone.systems import Ensemble, HealthCheck, Profile, ServerSpec, Startup, service
from tests.toys.claimant import Claimant, ClaimantSettings

STORE = """
import socket, sys
listener = socket.create_server(("", 7100))
open("listens", "w").close()
listener.accept()
print("told to go")
sys.exit(3)
"""
END_STORE = """python3 -c 'import socket; socket.create_connection(("store", 7100))'"""
BEFORE = {"n1": f"test -e ran && {END_STORE}; touch ran", "n2": "test -e ran || { touch ran; echo no peers; exit 1; }"}
STARTUPS = {
    "n1": Startup(depends_on={"store": "service_healthy"}),
    "n2": Startup(restart="on-failure"),
    "n3": Startup(depends_on={"n1": "service_started"}),
}


class ServedSettings(ClaimantSettings, frozen=True):
    job: str = "echo set up"


class Served(Claimant):
    Settings = ServedSettings

    def __init__(self, settings: ServedSettings, ensemble: Ensemble) -> None:
        super().__init__(settings, ensemble)
        self._job = settings.job

    def profile(self) -> Profile:
        directory = next((node.directory for node in self._nodes.values()), "")
        store = Startup(
            name="store",
            depends_on={"setup": "service_completed_successfully"},
            healthcheck=HealthCheck(test=("test", "-e", "listens")),
            restart="always",
        )
        services = [
            service(("python3", "-c", STORE), directory, store),
            service(("sh", "-c", self._job), directory, Startup(name="setup")),
        ]
        return replace(super().profile(), services=services)

    def server(self, host: str) -> ServerSpec:
        wrapper = ("sh", "-c", f'{BEFORE.get(host, ":")}; exec "$@"', "sh")
        return replace(super().server(host), wrappers=[wrapper], startup=STARTUPS.get(host, Startup()))

"""Prints the effective settings of the Kafka controller on this host.

Every Kafka image writes its environment variables into the properties file that Kafka starts with. So the variables are
used only if that file cannot be read.
"""

import json
import re
import sys

from onethrone import on_host

TIMEOUTS = ("fetch.timeout.ms", "election.timeout.ms", "election.backoff.max.ms", "request.timeout.ms")
KEYS = {name: f"controller.quorum.{name}" for name in TIMEOUTS}
KEYS["socket.connection.setup.timeout.max.ms"] = "socket.connection.setup.timeout.max.ms"


def properties(process: on_host.Process) -> dict[str, str]:
    """Returns a Kafka process's configuration: its properties files or else its environment, plus overrides."""
    text = "\n".join(process.read(word) for word in process.argv if word.endswith(".properties") and word[0] != "-")
    variables = {re.sub("^KAFKA_(CFG_)?", "", name): value for name, value in process.env.items()}
    written = dict(re.findall(r"(?m)^\s*([\w.]+)\s*[=:]\s*(.*\S)", text))
    overrides = dict(word.split("=", 1) for word in process.options("--override"))
    return (written or {name.lower().replace("_", "."): value for name, value in variables.items()}) | overrides


def main() -> None:
    """Prints the controller's timeouts, ports and number of voters as JSON."""
    processes = on_host.find_all("java", "kafka.Kafka")
    config = next((own for own in map(properties, processes) if "process.roles" in own), None)
    if config is None:
        sys.exit("found no Kafka process whose configuration sets process.roles")
    name = config.get("controller.listener.names", "CONTROLLER").partition(",")[0]
    answer = {
        "settings": {short.replace(".", "_"): int(config[key]) for short, key in KEYS.items() if key in config},
        "ports": [int(port) for port in re.findall(rf"\b{re.escape(name)}://[^,]*:(\d+)", config.get("listeners", ""))],
        "votes": "controller" in config["process.roles"],
        "voters": config.get("controller.quorum.voters", "").count("@"),
        "no_clients": "Onethrone writes only to Kafka clusters that it sets up itself",
        "notes": ["only the controllers' election is checked; to test partition leaders, use --system kafka"],
    }
    print(json.dumps(answer))


if __name__ == "__main__":
    main()

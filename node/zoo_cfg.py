"""ZooKeeper's own `zoo.cfg` and `myid`, read into a `ServerConfig`.

`load(path)` reads a file of Java properties (`node.properties`), the file that its `dynamicConfigFile` names, and
`<dataDir>/myid`.  As in ZooKeeper, relative paths are relative to the working directory.  Example:

    tickTime=500
    initLimit=10
    syncLimit=5
    dataDir=/var/lib/onethrone
    clientPort=2181
    server.1=n1:2888:3888
    server.2=[fd00::2]:2888:3888:participant;2181
    server.3=n3:2888:3888:observer

What ZooKeeper 3.8.0 refuses is refused, as a `ConfigError` that names the file, the line, the key and what to do.  What
ZooKeeper accepts is accepted, in one of three ways:

1.  This server does what the file asks for.
2.  A key that ZooKeeper knows or makes a system property, and this server does not implement, is ignored.  Each has a
    line in `ServerConfig.other`, for the log.
3.  What would change the protocol or the quorum, and is not implemented (TLS, SASL, several addresses, reconfiguration,
    a standalone server), is refused.  node/docs/deviations.md lists all of it.

Sources: QuorumPeerConfig, QuorumPeer.QuorumServer, QuorumMaj, QuorumHierarchical; protocol section 7.
"""

from __future__ import annotations

import ipaddress
import os
import re
from typing import Dict, FrozenSet, List, Optional, Tuple

from onethrone.node import properties
from onethrone.node.config import MAX_CLIENTS, OBSERVER, PARTICIPANT, EnsembleMember, ServerConfig
from onethrone.node.properties import INT, LONG, ConfigError, Property, number, printable, quoted, split, trim
from onethrone.node.wire.messages import Address

_MAX_INT = 2**31 - 1
_MAX_SID = 2**63 - 2  # Long.MAX_VALUE is the id of "any observer" (QuorumCnxManager.OBSERVER_ID)

_INTS = (
    *("tickTime", "initLimit", "syncLimit", "connectToLearnerMasterLimit", "minSessionTimeout", "maxSessionTimeout"),
    *("clientPort", "secureClientPort", "observerMasterPort", "clientPortListenBacklog", "maxClientCnxns"),
    *("electionAlg", "autopurge.snapRetainCount", "autopurge.purgeInterval", "quorum.cnxn.threads.size"),
    *("multiAddress.reachabilityCheckTimeoutMs", "cnxTimeout"),
)
_LONGS = tuple("jvm.pause.%s.ms" % name for name in ("info-threshold", "warn-threshold", "sleep.time"))
_FLAGS = (
    *("localSessionsEnabled", "localSessionsUpgradingEnabled", "quorumListenOnAllIPs", "syncEnabled"),
    *("standaloneEnabled", "reconfigEnabled", "sslQuorum", "portUnification", "sslQuorumReloadCertFiles"),
    *("quorum.auth.enableSasl", "quorum.auth.serverRequireSasl", "quorum.auth.learnerRequireSasl"),
    *("jvm.pause.monitor", "multiAddress.enabled", "multiAddress.reachabilityCheckEnabled"),
)
_TEXTS = (
    *("dataDir", "dataLogDir", "clientPortAddress", "secureClientPortAddress", "peerType", "dynamicConfigFile"),
    *("quorum.auth.kerberos.servicePrincipal", "quorum.auth.learner.saslLoginContext"),
    *("quorum.auth.server.saslLoginContext", "oraclePath", "version", "4lw.commands.whitelist"),
)
_SYSTEM_INTS = {
    "fastleader.minNotificationInterval": ("min_notification_interval_ms", 1),
    "fastleader.maxNotificationInterval": ("max_notification_interval_ms", 1),
    "snapCount": ("snap_count", 1),
    "electionPortBindRetry": ("bind_attempts", 0),
}
"""Keys that ZooKeeper reads with Integer.getInteger: the field, and the least value that makes sense."""

_UNSUPPORTED = {
    "sslQuorum": "TLS on the quorum and election ports",
    "portUnification": "TLS on the quorum and election ports",
    "quorum.auth.enableSasl": "SASL on the quorum and election ports",
    "multiAddress.enabled": "several addresses for a server",
    "reconfigEnabled": "reconfiguration",
}
_NOT_SUPPORTED = " is not supported by this server"
_NEED_SASL = ("quorum.auth.serverRequireSasl", "quorum.auth.learnerRequireSasl")
_POSITIVE = ("tickTime", "initLimit", "syncLimit", "cnxTimeout")
_IGNORED = {
    "dataLogDir": "the transaction log is always in dataDir",
    "clientPortListenBacklog": "the backlog is 128",
    "connectToLearnerMasterLimit": "each attempt to connect to the leader lasts one second or one tick",
    "localSessionsEnabled": "all sessions are global",
    "jvm.pause.monitor": "there is no JVM",
    "version": "this server always reports version 0",
}
"""What this server does instead of what a key asks for."""


def load(path: str) -> ServerConfig:
    """Reads the zoo.cfg at `path` and the `myid` file in its dataDir, and returns the configuration. Raises
    ConfigError.
    """
    settings = _read_settings(path)
    ints, flags = _parse_values(settings)
    dynamic = settings.get("dynamicConfigFile")
    lines = list(settings.values()) if dynamic is None else _dynamic_lines(dynamic, path, settings)
    members = _members(lines, path)
    _check_standalone(members, flags.get("standaloneEnabled", True), lines)
    groups, weights = _groups(lines, members)
    data_dir = settings.get("dataDir")
    if data_dir is None or not data_dir.trimmed:
        line = data_dir.line if data_dir is not None else 0
        raise ConfigError(path, line, "dataDir", "it is not set", "write dataDir=/var/lib/zookeeper")
    for key in ("initLimit", "syncLimit"):
        if key not in ints:
            raise ConfigError(path, 0, key, "it is not set", "add a line such as %s=5" % key)
    sid = _read_myid(data_dir.trimmed)
    me = next((member for member in members if member.sid == sid), None)
    if me is None:
        myid = os.path.join(data_dir.trimmed, "myid")
        raise ConfigError(
            myid, 1, "", "%s has no line server.%d" % (printable(path), sid), "add the line, or correct myid"
        )
    notes = _notes(settings)
    numbers = {name: _system_int(settings[key]) for key, (name, _) in _SYSTEM_INTS.items() if key in settings}
    words = settings.get("4lw.commands.whitelist")
    config = ServerConfig(
        sid=sid,
        members=members,
        tick_ms=ints.get("tickTime", ServerConfig.tick_ms),
        init_limit=ints["initLimit"],
        sync_limit=ints["syncLimit"],
        groups=groups,
        weights=weights,
        data_dir=data_dir.trimmed,
        client_address=_client_address(settings, ints, me),
        listen_on_all_ips=flags.get("quorumListenOnAllIPs", False),
        four_letter_words=None if words is None or "*" in words.value else _words(words.value),
        min_session_timeout=_session_timeout(ints, "minSessionTimeout"),
        max_session_timeout=_session_timeout(ints, "maxSessionTimeout"),
        max_client_connections=ints.get("maxClientCnxns", ServerConfig.max_client_connections),
        other=notes,
        connect_timeout_ms=ints.get("cnxTimeout", ServerConfig.connect_timeout_ms),
        **{name: value for name, value in numbers.items() if value is not None},
    )
    _check_session_timeouts(config, path, settings)
    return config


def _read_settings(path: str) -> Dict[str, Property]:
    """Returns the file's properties by their trimmed keys. Raises ConfigError if two keys differ only in whitespace."""
    settings: Dict[str, Property] = {}
    for entry in properties.read(path).values():
        key = trim(entry.key)
        if key in settings:
            raise entry.error(
                "it is already set on line %d, with different whitespace" % settings[key].line,
                "remove one of the two lines",
            )
        settings[key] = entry
    return settings


def _check_session_timeouts(config: ServerConfig, path: str, settings: Dict[str, Property]) -> None:
    """Raises ConfigError if the minimum session timeout is larger than the maximum."""
    shortest, longest = config.session_timeouts
    if shortest > longest:
        key = next((key for key in ("minSessionTimeout", "maxSessionTimeout", "tickTime") if key in settings), "")
        line = settings[key].line if key else 0
        problem = "minSessionTimeout, %d ms, is larger than maxSessionTimeout, %d ms" % (shortest, longest)
        raise ConfigError(path, line, key, problem, "set both (by default 2 and 20 ticks)")


def _parse_values(settings: Dict[str, Property]) -> Tuple[Dict[str, int], Dict[str, bool]]:
    """Returns the integer and the boolean settings, by key. Raises ConfigError for invalid or unsupported values."""
    ints = {key: settings[key].number() for key in _INTS if key in settings}
    for key in _LONGS:
        if key in settings:
            settings[key].number(LONG)  # only validated, because this server does not use the value
    flags = {key: settings[key].flag() for key in _FLAGS if key in settings}
    checks = {
        **{
            key: (flags.get(key), description + _NOT_SUPPORTED, "set it to false")
            for key, description in _UNSUPPORTED.items()
        },
        **{key: (flags.get(key), "quorum.auth.enableSasl is not true", "set it to false") for key in _NEED_SASL},
        **{key: (ints.get(key, 1) < 1, "the value must be at least 1", "correct the value") for key in _POSITIVE},
        "electionAlg": (ints.get("electionAlg", 3) != 3, "only election algorithm 3 is supported", "remove the line"),
        "secureClientPort": (
            ints.get("secureClientPort"),
            "TLS on the client port" + _NOT_SUPPORTED,
            "remove the line",
        ),
        "secureClientPortAddress": (True, "TLS on the client port" + _NOT_SUPPORTED, "remove the line"),
        "observerMasterPort": (
            ints.get("observerMasterPort", 0) > 0,
            "a follower that serves observers" + _NOT_SUPPORTED,
            "remove the line, here and on the observers",
        ),
        "oraclePath": (True, "the two-server oracle" + _NOT_SUPPORTED, "remove the line"),
    }
    for key, (is_wrong, problem, remedy) in checks.items():
        if is_wrong and key in settings:
            raise settings[key].error(problem, remedy)
    version = settings.get("version")
    if version is not None and not re.fullmatch("[+-]?0*[0-9a-fA-F]{1,15}", version.value):
        raise version.error("%s is not a version" % quoted(version.value), "remove the line")
    role = settings.get("peerType")
    if role is not None and role.trimmed.lower() not in (PARTICIPANT, OBSERVER):
        raise role.error("%s is not a server type" % quoted(role.trimmed), "write participant or observer")
    return ints, flags


def _session_timeout(ints: Dict[str, int], key: str) -> Optional[int]:
    """Returns the session timeout under `key` in ms, or None if it is not set or is -1, which means the default."""
    value = ints.get(key, -1)
    return None if value == -1 else value


def _notes(settings: Dict[str, Property]) -> Dict[str, str]:
    """Returns a log warning for each setting that this server ignores or caps, by key."""
    notes: Dict[str, str] = {}
    known_keys = {*_INTS, *_LONGS, *_FLAGS, *_TEXTS, *_SYSTEM_INTS}
    for key, entry in settings.items():
        text = ""
        if key in _IGNORED:
            if key not in _FLAGS or entry.flag():  # a flag that is off asks for nothing
                text = "is ignored: " + _IGNORED[key]
        elif key == "maxClientCnxns":
            capped = "is capped at %d, this server's limit for all clients together" % MAX_CLIENTS
            text = "" if 0 < entry.number() <= MAX_CLIENTS else capped
        elif key == "syncEnabled":
            text = "" if entry.flag() else "is ignored: an observer stores what the leader sends"
        elif key.startswith("metricsProvider."):
            text = "is ignored: metrics are only available through mntr"
        elif key in _SYSTEM_INTS and _system_int(entry) is None:
            text = "is ignored: %s is not a number that ZooKeeper accepts here" % quoted(entry.trimmed)
        elif key not in known_keys and not key.startswith(("server.", "group", "weight")):
            text = "is unknown to this server, and is ignored"
        if text:
            notes[key] = "%s:%d: %s %s" % (printable(entry.file), entry.line, printable(key) or "the empty key", text)
    return notes


def _system_int(entry: Property) -> Optional[int]:
    """Parses a setting as Integer.getInteger does. Returns None if ZooKeeper would use the default instead.

    Raises ConfigError if the value is below the setting's minimum.
    """
    value = _decode_int(entry.trimmed)
    if value is None or (trim(entry.key) == "electionPortBindRetry" and value < 0):
        return None
    _, least = _SYSTEM_INTS[trim(entry.key)]
    if value < least:
        raise entry.error("%d is below %d" % (value, least), "correct the value")
    return value


def _decode_int(text: str) -> Optional[int]:
    """Parses an int as Java's Integer.decode does (31, 0x1f, #1f or 037). Returns None if invalid or too large."""
    match = re.fullmatch(r"([+-]?)(?:(0[xX]|#)([0-9a-fA-F]{1,9})|0([0-7]{1,12})|([1-9][0-9]{0,9}|0))", text)
    if match is None:
        return None
    sign, _, hexadecimal, octal, decimal = match.groups()
    if hexadecimal:
        value = int(hexadecimal, 16)
    elif octal:
        value = int(octal, 8)
    else:
        value = int(decimal)
    value = -value if sign == "-" else value
    return value if -_MAX_INT - 1 <= value <= _MAX_INT else None


def _dynamic_lines(dynamic: Property, path: str, settings: Dict[str, Property]) -> List[Property]:
    """Returns the properties in the dynamicConfigFile.

    Raises ConfigError if a line is in the wrong one of the two files, or if a reconfiguration is in progress.
    """
    for key, entry in settings.items():
        if key.startswith(("server.", "group", "weight")):
            raise entry.error("this line belongs in the dynamicConfigFile", "move the line there")
    try:
        lines = list(properties.read(dynamic.trimmed).values())
    except ConfigError as error:
        if error.line:
            raise
        raise dynamic.error(
            "%s: %s" % (printable(dynamic.trimmed), error.problem), "give the path of a readable file"
        ) from None
    for entry in lines:
        if trim(entry.key) == "version":
            raise entry.error(
                "a dynamic file must not contain a version", "remove the line; the version is the end of the file name"
            )
        if not trim(entry.key).startswith(("server.", "group", "weight")):
            raise entry.error(
                "a dynamic file may only contain servers, groups and weights", "move the line to %s" % path
            )
    if os.path.exists(path + ".dynamic.next"):
        problem = "a reconfiguration was started, which is not supported by this server"
        raise ConfigError(path + ".dynamic.next", 0, "", problem, "finish it with ZooKeeper, or remove the file")
    return lines


def _numbered(lines: List[Property], prefix: str, description: str) -> List[Tuple[int, Property]]:
    """Returns (number, property) for each key `<prefix>.<number>`, in file order. Raises ConfigError for a bad number.

    As in ZooKeeper, any text may come between the prefix and the dot. `description` names the number in errors.
    """
    by_number: Dict[int, Property] = {}
    for entry in lines:
        if not entry.key.startswith(prefix):
            continue
        text = entry.key.partition(".")[2] if "." in entry.key else entry.key
        value = number(text, LONG)
        if value is None or not 0 <= value <= _MAX_SID:
            raise entry.error("%s is not a %s" % (quoted(text), description), "write %s.<number>" % prefix.rstrip("."))
        if value in by_number:
            raise entry.error(
                "line %d gives the same %s" % (by_number[value].line, description), "keep one of the two lines"
            )
        by_number[value] = entry
    return list(by_number.items())


def _members(lines: List[Property], path: str) -> Tuple[EnsembleMember, ...]:
    """Returns the cluster's members from the `server.N` lines. Raises ConfigError if none is a participant."""
    members = tuple(_parse_member(sid, entry) for sid, entry in _numbered(lines, "server.", "server id"))
    if not any(member.role == PARTICIPANT for member in members):
        raise ConfigError(path, 0, "server.N", "there is no participant", "add server.N=host:2888:3888 lines")
    return members


def _check_standalone(members: Tuple[EnsembleMember, ...], standalone_enabled: bool, lines: List[Property]) -> None:
    """Raises ConfigError if observers are configured with a single participant while standalone mode is enabled."""
    participants = [member for member in members if member.role == PARTICIPANT]
    if standalone_enabled and len(participants) == 1 and len(members) > 1:
        entry = next(line for line in lines if line.key.startswith("server."))
        raise entry.error("observers are configured with only one participant", "write standaloneEnabled=false")


def _parse_member(sid: int, entry: Property) -> EnsembleMember:
    """Parses one `server.N=host:quorumPort:electionPort[:role][;[host:]clientPort]` line. Raises ConfigError."""
    remedy = "write server.%d=host:quorumPort:electionPort[:role][;[host:]clientPort]" % sid
    sections = split(entry.value, ";")
    servers = split(sections[0], "|") if sections else []
    if len(servers) > 1:
        raise entry.error("multiple addresses per server are not supported", "keep one address")
    parts = _host_and_ports(servers[0]) if servers else None
    if parts is None or not 3 <= len(parts) <= 4 or len(sections) > 2:
        raise entry.error("%s is not host:quorumPort:electionPort[:role]" % quoted(entry.value), remedy)
    quorum_port, election_port = _port(parts[1]), _port(parts[2])
    if quorum_port is None or election_port is None:
        raise entry.error("a port of %s is not a number from 1 to 65535" % quoted(servers[0]), remedy)
    if quorum_port == election_port:
        raise entry.error("quorum port and election port are both %d" % quorum_port, "give them different numbers")
    role = trim(parts[3]).lower() if len(parts) == 4 else PARTICIPANT
    if role not in (PARTICIPANT, OBSERVER):
        raise entry.error("unknown role %s" % quoted(parts[3]), "write participant or observer")
    client = None
    if len(sections) == 2:
        client_parts = _host_and_ports(sections[1])
        client_port = _port(client_parts[-1]) if client_parts and len(client_parts) <= 2 else None
        if not client_parts or client_port is None:
            raise entry.error("%s is not [host:]clientPort" % quoted(sections[1]), remedy)
        client = (client_parts[0] if len(client_parts) == 2 else "0.0.0.0", client_port)
    for host in (parts[0], client[0] if client is not None else parts[0]):
        if not host or not host.isprintable() or " " in host:
            raise entry.error("%s is not the name or address of a host" % quoted(host), remedy)
    return EnsembleMember(sid, parts[0], quorum_port, election_port, role, client)


def _groups(
    lines: List[Property], members: Tuple[EnsembleMember, ...]
) -> Tuple[Tuple[Tuple[int, FrozenSet[int]], ...], Tuple[Tuple[int, int], ...]]:
    """Returns the (group id, sids) and (sid, weight) pairs of a hierarchical quorum, from `group.G` and `weight.N`
    lines.

    If there is any such line, every participant must be in exactly one group. Raises ConfigError.
    """
    participants = [member.sid for member in members if member.role == PARTICIPANT]
    groups: List[Tuple[int, FrozenSet[int]]] = []
    group_of: Dict[int, int] = {}
    for group, entry in _numbered(lines, "group", "group id"):
        texts = split(entry.value, ":")
        if not texts:
            raise entry.error("the group is empty", "write ids of server.N lines, joined by :")
        for text in texts:
            sid = number(text, LONG)
            if sid not in participants or sid is None:
                remedy = "write ids of server.N lines, joined by :"
                raise entry.error("%s is not the id of a participant" % quoted(text), remedy)
            if sid in group_of:
                raise entry.error("server %d is in two groups, or twice in one" % sid, "keep it in one group")
            group_of[sid] = group
        groups.append((group, frozenset(sid for sid in group_of if group_of[sid] == group)))
    weights = tuple((sid, _weight(entry)) for sid, entry in _numbered(lines, "weight", "server id"))
    last = next((line for line in reversed(lines) if trim(line.key).startswith(("group", "weight"))), None)
    if last is not None:
        for sid in participants:
            if sid not in group_of:
                raise last.error("server %d is in no group" % sid, "add it to a group.N line")
    return tuple(groups), weights


def _weight(entry: Property) -> int:
    """Returns the value of a `weight.N` line. Raises ConfigError unless it is a non-negative int."""
    weight = number(entry.value, LONG)
    if weight is None or not 0 <= weight <= _MAX_INT:
        raise entry.error("%s is not a whole number from 0 to 2^31-1" % quoted(entry.value), "correct the value")
    return weight


def _client_address(settings: Dict[str, Property], ints: Dict[str, int], me: EnsembleMember) -> Optional[Address]:
    """Returns the address on which to listen for clients, or None if there is no client port.

    It comes from the server's own `server.N` line, or else from clientPort and clientPortAddress. Raises ConfigError if
    they conflict.
    """
    number_, host = ints.get("clientPort", 0), settings.get("clientPortAddress")
    if number_ == 0:
        if host is not None:
            raise host.error("clientPort is not set", "add a line clientPort=2181")
        return me.client
    port = settings["clientPort"]
    if not 1 <= number_ <= 65535:
        raise port.error("%d is not a port from 1 to 65535" % number_, "correct the value")
    name = host.trimmed if host is not None else "0.0.0.0"
    if name.startswith("[") and name.endswith("]"):
        name = name[1:-1]
    if host is not None and (not name or not name.isprintable() or " " in name):
        raise host.error(
            "%s is not the name or address of a host" % quoted(name), "remove the line to listen on all addresses"
        )
    if me.client is None:
        return (name, number_)
    if me.client[1] != number_:
        raise port.error("server.%d already sets the client port to %d" % (me.sid, me.client[1]), "keep one of the two")
    if host is not None and _address(name) not in (_address("0.0.0.0"), _address("::"), _address(me.client[0])):
        raise host.error(
            "server.%d already sets the client address to %s" % (me.sid, printable(me.client[0])), "keep one of the two"
        )
    return me.client


def _address(host: str) -> str:
    """Returns the canonical spelling of an IP address, or a host name in lowercase, for comparisons."""
    try:
        return str(ipaddress.ip_address(host))
    except ValueError:
        return host.lower()


def _read_myid(data_dir: str) -> int:
    """Returns this server's id from the `myid` file in `data_dir`. Raises ConfigError."""
    path = os.path.join(data_dir, "myid")
    remedy = "write this server's number, the N of its server.N line, into it"
    try:
        with open(path, "rb") as file:
            text = re.split("[\r\n]", file.read(64).decode("utf-8-sig", "replace"))[0]
    except OSError as error:
        raise ConfigError(path, 0, "", error.strerror or str(error), remedy) from None
    except ValueError:
        raise ConfigError(path, 0, "", "this is not a valid path", "correct dataDir") from None
    sid = number(text, LONG)
    if sid is None or not 0 <= sid <= _MAX_SID:
        raise ConfigError(path, 1, "", "%s is not a server id" % quoted(text), "write the number alone, without spaces")
    return sid


def _host_and_ports(text: str) -> Optional[List[str]]:
    """Splits "[fd00::1]:2888:3888" into ["fd00::1", "2888", "3888"], like ConfigUtils.getHostAndPort.

    Returns None if the closing bracket or the ports after it are missing.
    """
    if not text.startswith("["):
        return split(text, ":")
    bracket = text.find("]")
    if bracket < 0 or bracket + 2 >= len(text):
        return None
    return [text[1:bracket], *split(text[bracket + 2 :], ":")]


def _port(text: str) -> Optional[int]:
    """Returns the text as a port number, or None unless it is a number from 1 to 65535."""
    port = number(text, INT)
    return port if port is not None and 1 <= port <= 65535 else None


def _words(text: str) -> FrozenSet[str]:
    """Returns the four-letter words in a comma-separated whitelist, plus `srvr`, which is always allowed."""
    return frozenset(word.strip() for word in text.split(",")) | {"srvr"}

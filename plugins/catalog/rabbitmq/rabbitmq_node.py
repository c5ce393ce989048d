"""Asks the RabbitMQ on this host, with the `erl_call` of its own Erlang.  That takes milliseconds, and `rabbitmqctl` a
second of CPU time.

python3 rabbitmq_node.py name                         print its name, once it has booted
python3 rabbitmq_node.py join QUEUE COUNT DISCOVERY   cluster it with server 1; the last of COUNT declares the queue
python3 rabbitmq_node.py poll QUEUE                   print its state in the queue, for each line of input
python3 rabbitmq_node.py settings QUEUE               print the settings in force
"""

import base64
import json
import os
import re
import subprocess
import sys
from typing import Any

from onethrone import on_host

DEFAULT_QUEUE = "onethrone"
NOBODY = 65534

# A variable such as RABBITMQ_DEFAULT_USER is in the context, and overrides the configuration.
_PRELUDE = """
    Env = fun(Key) ->
        case maps:get(Key, rabbit_prelaunch:get_context(), undefined) of
            undefined -> application:get_env(rabbit, Key, null);
            Value -> Value
        end
    end"""
_STATE = """
    try
        Names = [rabbit_misc:r(Vhost, queue, <<"%s">>) || Vhost <- rabbit_vhost:list_names()],
        [Q] = [One || Name <- Names, {ok, One} <- [rabbit_amqqueue:lookup(Name)]],
        {Role, Data} = sys:get_state(element(1, amqqueue:get_pid(Q)), 3000),
        [Raft] = [Field || Field <- tuple_to_list(Data), is_map(Field), is_map_key(current_term, Field)],
        Leader = case maps:get(leader_id, Raft, none) of {_, Node} -> Node; _ -> null end,
        #{state => Role, term => maps:get(current_term, Raft), leader => Leader}
    catch exit:{timeout, _} -> #{}; _:_ -> #{state => absent, booted => rabbit:is_booted(node())}
    end"""
_BOOTED = "[Node || Node <- [node() | nodes()], rpc:call(Node, rabbit, is_booted, [Node], 3000) =:= true]"
_JOIN = """
    ok = rabbit:stop(),
    case code:which(rabbit_db_cluster) of
        non_existing -> rabbit_mnesia:join_cluster('%(first)s', disc);
        _ -> rabbit_db_cluster:join('%(first)s', disc)
    end,
    rabbit:start()"""
# Readers take turns, and return each message however often it is delivered.
_DECLARE = """
    element(1, rabbit_amqqueue:declare(rabbit_misc:r(Env(default_vhost), queue, <<"%s">>), true, false, [
        {<<"x-queue-type">>, longstr, <<"quorum">>}, {<<"x-quorum-initial-group-size">>, long, %d},
        {<<"x-single-active-consumer">>, bool, true}, {<<"x-delivery-limit">>, long, 1000000000}], none, <<>>))"""
_QUEUES = """
    [[element(4, amqqueue:get_name(Q)), length(maps:get(nodes, amqqueue:get_type_state(Q)))]
     || Q <- lists:sublist(rabbit_amqqueue:list_by_type(rabbit_quorum_queue), 200)]"""
_SETTINGS = """
    #{net_ticktime_s => net_kernel:get_net_ticktime(), detector_ms => application:get_env(aten, poll_interval, 5000),
      own_login => false,
      peer_discovery => nodes() =/= [] orelse element(1, application:get_env(rabbit, cluster_nodes, {[]})) =/= []}"""
_MAY_LOG_IN = """Env(tcp_listeners) =/= [] andalso
    element(1, rabbit_access_control:check_user_pass_login(Env(default_user), Env(default_pass))) =:= ok"""
_LOGIN = """
    #{user => Env(default_user), password => Env(default_pass), vhost => Env(default_vhost),
      ports => [case One of {_, Port} -> Port; {_, Port, _} -> Port; Port -> Port end || One <- Env(tcp_listeners)]}"""


def server() -> on_host.Process:
    """Returns RabbitMQ's Erlang process, as opposed to that of a command-line tool. Raises `on_host.NotRunning`."""
    for process in on_host.find_all("beam.smp"):
        if "rabbit" in process.options("-s") and process.ports:
            return process
    raise on_host.NotRunning("RabbitMQ is not running")


def peer_port(process: on_host.Process) -> int:
    """Returns the server's Erlang distribution port, to which its peers connect."""
    usual = int(process.env.get("RABBITMQ_DIST_PORT") or int(process.env.get("RABBITMQ_NODE_PORT") or 5672) + 20000)
    return usual if usual in process.ports else process.ports[-1]


def evaluate(expression: str) -> Any:
    """Evaluates an Erlang expression in the running server, and returns its value through JSON. Raises OSError."""
    process = server()
    port, root = peer_port(process), f"/proc/{process.pid}/root"
    cookie = process.env.get("RABBITMQ_ERLANG_COOKIE") or process.option("-setcookie")
    cookie = cookie or process.read(f"{process.option('-home')}/.erlang.cookie").strip()

    def confine() -> None:
        """Enters the server's root directory and drops root privileges, because `erl_call` is the server's program."""
        if os.getuid() == 0:
            os.chroot(root)
            os.chdir("/")
            os.setgroups([])
            os.setgid(NOBODY)
            os.setuid(NOBODY)

    argv = [f"{process.option('-bindir')}/erl_call", "-address", f"{process.address(port)}:{port}", "-c", cookie]
    argv += ["-h", f"onethrone{os.getpid()}", "-e"]
    script = f"{_PRELUDE}, base64:encode_to_string(iolist_to_binary(rabbit_json:encode(begin {expression} end))).\n"
    result = subprocess.run(argv, input=script, capture_output=True, text=True, preexec_fn=confine, check=False)
    if not (match := re.fullmatch(r'\{ok, "(.*)"\}\s*', result.stdout)):
        raise OSError(f"RabbitMQ did not answer erl_call: {' '.join((result.stderr or result.stdout).split())[:120]}")
    return json.loads(base64.b64decode(match[1]))


def login() -> dict[str, Any]:
    """Returns the `user`, `password`, `vhost` and `ports` for a client."""
    return dict(evaluate(_LOGIN))


def existing_queue(wanted: str, members: int) -> str:
    """Returns the name of a quorum queue that has all `members` servers, and a simple name that is unique.

    It must be `wanted`, unless that is the default name, in which case any queue will do. Raises OSError if there is
    none.
    """
    queues = evaluate(_QUEUES)
    names = [queue for queue, _ in queues]
    fitting = sorted(queue for queue, size in queues if size == members and names.count(queue) == 1)
    for queue in sorted(fitting, key=lambda queue: queue != wanted):
        if wanted in (queue, DEFAULT_QUEUE) and re.fullmatch(r"\w[\w.:-]{0,99}", queue, re.ASCII):
            return str(queue)
    raise OSError(
        f"no suitable quorum queue was found; declare one on all {members} servers, and select it with --set queue=NAME"
    )


def own_name() -> str:
    """Returns the server's Erlang node name. Raises OSError if it has not booted yet."""
    if not evaluate("rabbit:is_booted(node())"):
        raise OSError("RabbitMQ has not booted yet")
    return str(evaluate("node()"))


def name() -> None:
    """Prints the server's Erlang node name, or fails if it has not booted yet."""
    print(own_name())


def join(queue: str, count: str, has_discovery: str) -> None:
    """Joins this server to the first server's cluster, and declares the queue once all `count` servers have booted.

    A queue gets only the servers that have booted when it is declared. With peer discovery, the server joins by itself.
    """
    own_name()
    first = on_host.init_output().strip()
    if has_discovery != "true" and first not in evaluate(_BOOTED):
        evaluate(_JOIN % {"first": re.sub(r"[^\w@.-]", "", first)})
    booted = evaluate(_BOOTED)
    if first not in booted or (has_discovery == "true" and len(booted) < int(count)):
        raise OSError(f"this server's cluster should have {count} servers, but has only {', '.join(booted)}")
    if len(booted) >= int(count) and evaluate(_DECLARE % (queue, len(booted))) not in ("new", "existing"):
        raise OSError(f"the queue {queue} could not be declared")


def poll(queue: str) -> None:
    """Prints the server's Raft state in the queue as JSON, for each line of input.

    Until the server has booted, this prints `booting`. Later the queue may be absent, for example in a minority.
    """
    has_booted = False
    for _ in sys.stdin:
        try:
            state = evaluate(_STATE % queue)
        except OSError as error:
            state = {"error": str(error), "booted": False}
        has_booted = has_booted or state.get("booted", bool(state))
        print(json.dumps(state if has_booted else {"booting": state.get("error", True)}), flush=True)


def settings(queue: str) -> None:
    """Prints the running server's settings as JSON.

    An attached cluster must not be changed, so one of its existing queues is tested.
    """
    own, booted, values = own_name(), evaluate(_BOOTED), evaluate(_SETTINGS)
    is_attached = "ONETHRONE_PORTS" in os.environ
    queue = existing_queue(queue, len(booted)) if is_attached else queue
    answer = {
        "settings": values | {"queue": queue},
        "ports": [peer_port(server())],
        "names": [own],
        "unformed": not is_attached,
        "no_clients": "" if evaluate(_MAY_LOG_IN) else "RabbitMQ's default user cannot log in without TLS",
        "notes": [f"the run tests the quorum queue {queue}" + ("" if is_attached else ", which Onethrone declares")],
    }
    if is_attached and queue != DEFAULT_QUEUE:
        answer["no_clients"] = f"the queue {queue} may hold your data; declare a quorum queue named {DEFAULT_QUEUE}"
    print(json.dumps(answer))


if __name__ == "__main__":
    try:
        globals()[sys.argv[1]](*sys.argv[2:])
    except OSError as error:
        sys.exit(str(error))

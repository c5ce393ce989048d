"""A stand-in for the image `apache/kafka`, made of this machine's Java and the jars from Maven Central.

It has the paths, the user and the variables of Apache's image, but none of its scripts.
"""

from __future__ import annotations

import functools

from onethrone.plugins.maven import coordinates, maven
from onethrone.plugins.system_files import catalog, schema
from tests.support import images
from tests.support.images import Image, member
from tests.support.paths import ROOT

_RUN = """#!/bin/bash
set -e
config=/opt/kafka/config/server.properties
for variable in ${!KAFKA_*}; do
    key=${variable#KAFKA_}
    key=${key,,}
    [[ $key = *_opts ]] || echo "${key//_/.}=${!variable}"
done > $config
java=(java $KAFKA_HEAP_OPTS -XX:+UseSerialGC -XX:TieredStopAtLevel=1 -cp '/opt/kafka/libs/*'
    -Dlog4j2.configurationFile=/opt/kafka/config/log4j2.properties)
[ -e "$KAFKA_LOG_DIRS/meta.properties" ] ||
    "${java[@]}" kafka.tools.StorageTool format --cluster-id "$CLUSTER_ID" --config $config
exec "${java[@]}" kafka.Kafka $config
"""
_QUIET_LOGGERS = """
# Apache's configuration sends these to files of their own, so a container does not print them.
logger.controller.name = org.apache.kafka.controller
logger.controller.level = OFF
logger.partitions.name = state.change.logger
logger.partitions.level = OFF
"""


@functools.cache
def kafka() -> Image:
    """The release that `--system kraft` runs. Each variable KAFKA_A_B becomes the setting `a.b`."""
    system = schema.read_document(catalog.systems()["kraft"])
    artifacts = coordinates.parse(system["programs"]["jars"]["maven"], system["settings"]["version"])
    with maven.fetched(artifacts) as tree:
        jars = [member(f"opt/kafka/libs/{jar.name}", jar.read_bytes()) for jar in sorted(tree.path.glob("*.jar"))]
    folders = [member(path, uid=1001, gid=1001) for path in ("opt/kafka/config/", "var/lib/kafka/data/")]
    logging = (ROOT / "plugins/kafka/on_hosts/kafka_log4j2.properties").read_text() + _QUIET_LOGGERS
    files = [member("opt/kafka/config/log4j2.properties", logging), member("etc/kafka/docker/run", _RUN)]
    return images.with_java("kafka").derive(
        "kafka",
        [*folders, *jars, *files],
        Cmd=["/etc/kafka/docker/run"],
        User="app",
        Env=["KAFKA_HEAP_OPTS=-Xmx256m"],
        Volumes={"/var/lib/kafka/data": {}},
        ExposedPorts={"9092/tcp": {}},
    )

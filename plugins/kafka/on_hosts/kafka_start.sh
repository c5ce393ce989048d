#!/bin/sh
# Usage: start.sh JARS JAVA [FLAGS]. Formats the data folder before the first start, and then runs Kafka.
jars=$1 java=$2
shift 2
# A small heap and the quick compiler halve the cost of a start. A run is too short to gain from the other compiler.
set -- -Xmx256m -XX:TieredStopAtLevel=1 -XX:-UsePerfData "$@"
case "$*" in *-XX:+Use*GC*) ;; *) set -- -XX:+UseSerialGC "$@" ;; esac
set -- "$@" -Dlog4j2.configurationFile=log4j2.properties -cp "$jars/*"

if [ ! -e data/meta.properties ]; then
    "$java" "$@" kafka.tools.StorageTool format --cluster-id b25ldGhyb25lLWthZmthMQ \
        --config server.properties || exit
    # An administrator formats a disk long before its first power cut.
    sync data data/*
fi
exec "$java" "$@" kafka.Kafka server.properties

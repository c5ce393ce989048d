#!/bin/bash
# Hosts of somebody else's, on each of which podman runs a ZooKeeper server in a container called `zk`, as its owner would:
# in the host's network, with podman's ordinary configuration.  Onethrone has no part in them.  Everything ends with this
# script, even if it is killed:
#
#     unshare --mount --net --pid --fork --kill-child --mount-proc existing_containers.sh DIRECTORY COUNT
#
# DIRECTORY, `ready`, the addresses and what stays are those of `existing_hosts.sh`.
set -eu
dir=$1 count=$2 cgroup=/somebodys-hosts-$(stat -c %i "$1")

if [ $# = 3 ]; then # one of the hosts, in namespaces of its own
    n=$3
    hostname "n$n"
    for own in /run /var/lib /etc/containers /root /srv /dev/shm; do
        mount -t tmpfs -o mode=755 tmpfs "$own"
    done
    cp "$dir"/{host,authorized_keys,sshd_config} /run
    mkdir -p /run/sshd /srv/zookeeper/data
    cat > /etc/containers/containers.conf <<END
[containers]
log_driver = "k8s-file"
[engine]
runtime = "runc"
cgroup_manager = "cgroupfs"
events_logger = "file"
END
    {
        echo "tickTime=500
initLimit=4
syncLimit=2
dataDir=/srv/zookeeper/data
clientPort=2181
fastleader.maxNotificationInterval=1000
admin.enableServer=false"
        for other in $(seq "$count"); do echo "server.$other=10.77.0.$other:2888:3888"; done
    } > /srv/zookeeper/zoo.cfg
    # As Debian's package has it, but to standard output, from which podman takes it.
    cat > /srv/zookeeper/log4j.properties <<END
log4j.rootLogger=INFO, CONSOLE
log4j.appender.CONSOLE=org.apache.log4j.ConsoleAppender
log4j.appender.CONSOLE.layout=org.apache.log4j.PatternLayout
log4j.appender.CONSOLE.layout.ConversionPattern=%d{ISO8601} - %-5p [%t:%C{1}@%L] - %m%n
END
    echo "$n" > /srv/zookeeper/data/myid
    chown -R zookeeper:zookeeper /srv/zookeeper/data
    jars=/usr/share/java
    podman run --detach --name=zk --network=host --no-hosts --cgroup-parent="$cgroup" --user=zookeeper \
        --volume=/srv/zookeeper:/srv/zookeeper --workdir=/srv/zookeeper --rootfs /:O \
        /usr/bin/java -Xmx96m -XX:+UseSerialGC -XX:TieredStopAtLevel=1 -XX:-UsePerfData \
        -cp "/srv/zookeeper:$(printf "$jars/%s.jar:" zookeeper zookeeper-jute slf4j-api slf4j-log4j12 log4j-1.2 \
            metrics-core snappy-java netty-all commons-cli)" \
        org.apache.zookeeper.server.quorum.QuorumPeerMain /srv/zookeeper/zoo.cfg > /dev/null
    touch "$dir/ready-$n"
    mount -t tmpfs tmpfs /tmp
    exec /usr/sbin/sshd -D -e -f /run/sshd_config
fi

mount -t tmpfs tmpfs /run
ip link add br0 type bridge
ip addr add 10.77.0.254/24 dev br0
ip link set lo up
ip link set br0 up
chmod 600 "$dir"/{host,authorized_keys}
cat > "$dir/sshd_config" <<END
HostKey /run/host
AuthorizedKeysFile /run/authorized_keys
StrictModes no
PermitRootLogin yes
MaxStartups 100
END
for n in $(seq "$count"); do
    ip netns add "n$n"
    ip link add "n$n" type veth peer name eth0 netns "n$n"
    ip link set "n$n" master br0 up
    ip -n "n$n" link set lo up
    ip -n "n$n" addr add "10.77.0.$n/24" dev eth0
    ip -n "n$n" link set eth0 up
    nsenter --net="/run/netns/n$n" unshare --mount --uts --pid --fork --kill-child --mount-proc \
        "$0" "$dir" "$count" "$n" < /dev/null &
done
for n in $(seq "$count"); do
    until [ -e "$dir/ready-$n" ]; do sleep 0.1; done
done
touch "$dir/ready"
while read -r _; do :; done # until whoever made us closes our standard input

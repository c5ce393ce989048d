#!/bin/bash
# Hosts of somebody else's: containers with a real systemd, which runs sshd and a ZooKeeper server as a user of its own.
# Onethrone has no part in them.  Everything ends with this script, even if it is killed:
#
#     unshare --mount --net --pid --fork --kill-child --mount-proc existing_hosts.sh DIRECTORY COUNT
#
# DIRECTORY has the keys: host, host.pub, authorized_keys.  It gets a file `ready` when the hosts are up.  Host n1 has the
# address 10.77.0.1, and so on; this script's own network has 10.77.0.254.  What stays are empty folders below
# /sys/fs/cgroup, called somebodys-hosts-INODE, by the inode of DIRECTORY.
set -eu
dir=$1 count=$2 cgroup=/somebodys-hosts-$(stat -c %i "$1")

mount -t tmpfs tmpfs /mnt # the containers' own files, and all that podman keeps
mount -t tmpfs tmpfs /run
mkdir /mnt/{root,run,lib,etc,units}
podman="podman --runtime=/usr/sbin/runc --cgroup-manager=cgroupfs --events-backend=none
    --root=/mnt/root --runroot=/mnt/run --tmpdir=/mnt/lib"
ip link add br0 type bridge
ip addr add 10.77.0.254/24 dev br0
ip link set lo up
ip link set br0 up

cp "$dir"/{host,host.pub,authorized_keys} /mnt/etc
chmod 600 /mnt/etc/*
cat > /mnt/etc/sshd_config <<END
HostKey /etc/somebody/host
AuthorizedKeysFile /etc/somebody/authorized_keys
PermitRootLogin yes
MaxStartups 100
END
{
    echo "tickTime=500
initLimit=4
syncLimit=2
dataDir=/srv/zookeeper
clientPort=2181
fastleader.maxNotificationInterval=1000
admin.enableServer=false"
    for n in $(seq "$count"); do echo "server.$n=10.77.0.$n:2888:3888"; done
} > /mnt/etc/zoo.cfg
# As Debian's package has it, but to standard output, from which systemd takes it.
cat > /mnt/etc/log4j.properties <<END
log4j.rootLogger=INFO, CONSOLE
log4j.appender.CONSOLE=org.apache.log4j.ConsoleAppender
log4j.appender.CONSOLE.layout=org.apache.log4j.PatternLayout
log4j.appender.CONSOLE.layout.ConversionPattern=%d{ISO8601} - %-5p [%t:%C{1}@%L] - %m%n
END
jars=/usr/share/java
cat > /mnt/units/zookeeper.service <<END
[Service]
User=zookeeper
ExecStart=/usr/bin/java -Xmx96m -XX:+UseSerialGC -XX:TieredStopAtLevel=1 -XX:-UsePerfData \
    -cp /etc/somebody:$jars/zookeeper.jar:$jars/zookeeper-jute.jar:$jars/slf4j-api.jar:$jars/slf4j-log4j12.jar:$jars/log4j-1.2.jar:$jars/metrics-core.jar:$jars/snappy-java.jar:$jars/netty-all.jar:$jars/commons-cli.jar \
    org.apache.zookeeper.server.quorum.QuorumPeerMain /etc/somebody/zoo.cfg
Restart=always
RestartSec=200ms
END
cat > /mnt/units/ssh-here.service <<END
[Service]
RuntimeDirectory=sshd
ExecStart=/usr/sbin/sshd -D -e -f /etc/somebody/sshd_config
KillMode=process
END
cat > /mnt/units/here.target <<END
[Unit]
Requires=basic.target
Wants=ssh-here.service zookeeper.service
After=basic.target
END

trap '$podman rm --force --all --time 0 > /dev/null 2>&1' EXIT
trap exit TERM INT
for n in $(seq "$count"); do
    mkdir -p "/mnt/data/n$n"
    echo "$n" > "/mnt/data/n$n/myid"
    chown -R zookeeper:zookeeper "/mnt/data/n$n"
    $podman run --detach --name="n$n" --hostname="n$n" --network=none --no-hosts --systemd=false --env=container=podman \
        --cgroup-parent="$cgroup" --cgroupns=host --volume=/sys/fs/cgroup/systemd:/sys/fs/cgroup/systemd \
        --tmpfs=/run:rw,notmpcopyup,mode=755 --tmpfs=/tmp:rw,notmpcopyup --tmpfs=/var/log:rw,notmpcopyup,mode=755 \
        --tmpfs=/root:rw,notmpcopyup,mode=700 \
        --volume=/mnt/etc:/etc/somebody --volume=/mnt/units:/etc/systemd/system --volume="/mnt/data/n$n:/srv/zookeeper" \
        --cap-add=NET_ADMIN,NET_RAW,SYS_ADMIN,SYS_PTRACE --ulimit=nofile=16384:16384 --ulimit=nproc=16384:16384 \
        --pidfile="/mnt/n$n.pid" --rootfs /:O /lib/systemd/systemd --unit=here.target > /dev/null
    pid=$(cat "/mnt/n$n.pid")
    ip link add eth0 netns "$pid" type veth peer name "n$n"
    ip link set "n$n" master br0 up
    nsenter --target "$pid" --net sh -ec "ip link set lo up; ip addr add 10.77.0.$n/24 dev eth0; ip link set eth0 up"
done
touch "$dir/ready"
while read -r _; do :; done # until whoever made us closes our standard input

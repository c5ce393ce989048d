#!/bin/sh
# Prints what a container can see of its surroundings, as lines of NAME=VALUE.
say() { name=$1; shift; echo "$name=$(eval "$*" 2>&1 | tr '\n\t' '  ' | sed 's/  */ /g; s/ $//')"; }
can() { name=$1; shift; if (eval "$*") >/dev/null 2>&1; then echo "$name=yes"; else echo "$name=no"; fi; }
flags() { awk -v at="$1" '$2 == at { print $3 "," $4 }' /proc/mounts | tail -1 | tr , '\n' | grep -xE 'tmpfs|mqueue|r[ow]|no(suid|dev|exec)'; }
size_kb() { df -k "$1" | awk 'END { print $2 }'; }
own_address=$(ip -4 -o address show eth0 | awk '{ print $4 }' | cut -d/ -f1 | tail -1)
# Addresses and generated host names differ from one start to the next.
general() { sed -E "s/\b$own_address\b/OWN/g; s/\b(10|172)\.[0-9]+\.[0-9]+\.[0-9]+/OTHER/g; s/\b[0-9a-f]{12}\b/ID/g"; }

# Privileges
for set in Inh Prm Eff Bnd Amb; do say "cap$set" "awk '/^Cap$set/ { print \$2 }' /proc/$$/status"; done
say no_new_privileges "awk '/^NoNewPrivs/ { print \$2 }' /proc/$$/status"
say seccomp "awk '/^Seccomp:/ { print \$2 }' /proc/$$/status"
can ping_busybox "busybox ping -c1 -W5 peer"
can ping_iputils "/opt/ping -c1 -W5 peer"
can ping_with_file_capability "/opt/ping-setcap -c1 -W5 peer"
can ping_setuid "/opt/ping-setuid -c1 -W5 peer"
can raw_socket "python3 -c 'from socket import *; socket(AF_INET, SOCK_RAW, IPPROTO_ICMP)'"
can packet_socket "python3 -c 'from socket import *; socket(AF_PACKET, SOCK_RAW)'"
low_port="python3 -c 'from socket import *; socket().bind((\"\", 80))'"
can low_port "$low_port"
can low_port_after_gosu "gosu app $low_port"
can mknod "mknod /tmp/null c 1 3"
can chroot "chroot / true"
can unshare "unshare -U true"
can renice "renice -n -1 -p $$"
for key in ipv4/ip_unprivileged_port_start ipv4/ping_group_range ipv4/ip_local_port_range ipv4/tcp_keepalive_time \
    ipv4/tcp_retries2 ipv4/ip_forward core/somaxconn ipv6/conf/eth0/disable_ipv6; do
    say "${key##*/}" "cat /proc/sys/net/$key"
done
say shmmni "cat /proc/sys/kernel/shmmni"
say domainname "cat /proc/sys/kernel/domainname"

# The user and the process
say id id
say umask umask
say cwd pwd
say home 'echo $HOME'
say variables "env | cut -d= -f1 | sort"
say limits "grep -E 'open files|processes|core|stack|locked' /proc/$$/limits"
say is_process_1 "test $$ = 1 && echo yes || echo no"
say signals "grep -E '^Sig(Blk|Ign)' /proc/self/status"
say streams "for n in 0 1 2; do readlink /proc/1/fd/\$n | cut -d: -f1; done"
orphan=$(sh -c 'sleep 0.1 >/dev/null & echo $!')
can orphans_are_reaped "for _ in \$(seq 20); do test -e /proc/$orphan || exit 0; sleep 0.1; done; exit 1"

# Names
say hostname "hostname | general"
say hostname_f "hostname -f | general"
say hostname_i "hostname -i | general"
say etc_hostname "general </etc/hostname"
say etc_hosts "general </etc/hosts"
say own_line_in_etc_hosts "grep -w $(hostname) /etc/hosts | cut -f1 | general"
say resolv_conf "grep -E '^(nameserver|options)' /etc/resolv.conf"
for file in hosts hostname resolv.conf; do can "write_etc_$file" ": >>/etc/$file"; done
for name in localhost peer PEER peer-alias peer-host peer-container peer-container.probe_default peer.probe_default \
    probe-job-1 job outside nobody.invalid; do
    say "lookup_$name" "getent ahostsv4 $name | cut -d' ' -f1 | sort -u | general"
done
say lookup_ip6_localhost "getent hosts ip6-localhost | cut -d' ' -f1"
say reverse_own "getent hosts $own_address | general"
say reverse_peer "getent hosts \$(getent ahostsv4 peer | awk '{ print \$1; exit }') | general"
say interfaces "ls /sys/class/net"
say mtu "cat /sys/class/net/eth0/mtu"
say default_route "ip route | grep default | general"
say ipv6_addresses "ip -6 -o address | awk '{ print \$2 }'"

# Files
say dev "ls /dev"
for at in /dev /dev/shm /dev/mqueue /proc /proc/sys /sys /scratch /sized; do say "mount_$at" "flags $at"; done
for at in /dev/shm /scratch /sized; do say "size_$at" "size_kb $at"; done
say cgroups "ls /sys/fs/cgroup | head -1 | wc -l"
can dockerenv "test -e /.dockerenv"
can write_root "touch /tmp/file"
can rename_folder_of_image "python3 -c 'import os; os.rename(\"/home/app\", \"/home/moved\")'"
for at in / /scratch /sized /seeded /seeded/file /uncopied /new /image-volume /missing /probe/probe.sh /made /run/secrets/token; do
    say "owner_$at" "stat -c '%u:%g %a' $at"
done
say copied_up "ls /seeded"
say nocopy "ls /uncopied"
can write_read_only_bind ": >>/probe/probe.sh"
say job_came_first "cat /shared/job"
say peer_was_healthy "cat /shared/healthy"
echo done=yes

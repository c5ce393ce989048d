#!/bin/bash
# Starts the control plane at 10.77.0.1, and the nodes. Exits as soon as any component exits.
# Node N has the address 10.77.0.1N, and its pods are in 10.244.N.0/24. Services are in 10.96.0.0/24.
set -eu

ip link set lo up
ip link add lan type bridge
ip address add 10.77.0.1/24 dev lan
ip link set lan up

etcd --data-dir=etcd --unsafe-no-fsync &>etcd.log &
kube-apiserver --etcd-servers=http://127.0.0.1:2379 --advertise-address=10.77.0.1 \
    --tls-cert-file=api.crt --tls-private-key-file=api.key \
    --token-auth-file=tokens.csv --authorization-mode=RBAC --allow-privileged \
    --service-account-issuer=https://kubernetes.default.svc \
    --service-account-key-file=api.key --service-account-signing-key-file=api.key \
    --service-cluster-ip-range=10.96.0.0/24 --kubelet-preferred-address-types=InternalIP &>api.log &
socat UNIX-LISTEN:api.sock,fork TCP:10.77.0.1:6443,nodelay &
until kubectl get --raw /readyz &>/dev/null; do sleep 0.5; done

for number in $(seq "$NODES"); do
    unshare --net --mount --pid --uts --ipc --fork --kill-child --mount-proc bash node.sh "$number" &>"n$number.log" &
    while [[ /proc/$!/ns/net -ef /proc/1/ns/net ]]; do sleep 0.05; done
    ip link add "n$number" type veth peer eth0 netns $!
    ip link set "n$number" master lan up
    ip route add "10.244.$number.0/24" via "10.77.0.1$number"
done
ip route add 10.96.0.0/24 via 10.77.0.11

# The long grace period keeps a busy test machine from looking like a failed node.
kube-controller-manager --kubeconfig="$KUBECONFIG" --leader-elect=false --secure-port=0 \
    --root-ca-file=api.crt --service-account-private-key-file=api.key \
    --node-monitor-grace-period=1h --flex-volume-plugin-dir="$CLUSTER/flex" &>controllers.log &
kube-scheduler --kubeconfig="$KUBECONFIG" --leader-elect=false --secure-port=0 &>scheduler.log &

cat >Corefile <<END
.:53 {
    bind 10.77.0.1
    kubernetes cluster.local in-addr.arpa {
        kubeconfig $KUBECONFIG
    }
}
END
coredns &>dns.log &
bash recycle_volumes.sh &>volumes.log &

wait -n

#!/bin/bash
# Runs containerd, the kubelet and kube-proxy for the node with the given number. Exits as soon as any of them exits.
set -eu
number=$1

mkdir -p "n$number"/{lib,log,cni}
cd "n$number"
hostname "n$number"
mount -t tmpfs none /run
mount --bind lib /var/lib
mount --bind log /var/log
mount --make-rshared /
for volume in $(seq "$VOLUMES_PER_NODE"); do mkdir --mode=777 "/var/lib/volume-$volume"; done

until ip link set eth0 up 2>/dev/null; do sleep 0.05; done
ip link set lo up
ip address add "10.77.0.1$number/24" dev eth0
ip route add default via 10.77.0.1
for peer in $(seq "$NODES"); do
    if [[ $peer != "$number" ]]; then ip route add "10.244.$peer.0/24" via "10.77.0.1$peer"; fi
done

cat >cni/10-pods.conflist <<END
{
  "cniVersion": "1.0.0",
  "name": "pods",
  "plugins": [
    {"type": "ptp", "ipam": {"type": "host-local", "subnet": "10.244.$number.0/24", "routes": [{"dst": "0.0.0.0/0"}]}}
  ]
}
END

# A user namespace has no access to cgroups or AppArmor, so resource limits have no effect in this cluster.
cat >containerd.toml <<END
version = 2
disabled_plugins = ["io.containerd.internal.v1.opt"]

[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "lab.invalid/pause:latest"
disable_cgroup = true
disable_apparmor = true
restrict_oom_score_adj = true
cni = { bin_dir = "$CLUSTER/usr/lib/cni", conf_dir = "$PWD/cni" }
END

cat >kubelet.yaml <<END
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
featureGates: {KubeletInUserNamespace: true, KubeletCrashLoopBackOffMax: true}
crashLoopBackOff: {maxContainerRestartPeriod: ${MAX_BACKOFF_S}s}
authentication: {anonymous: {enabled: true}, webhook: {enabled: false}}
authorization: {mode: AlwaysAllow}
cgroupsPerQOS: false
enforceNodeAllocatable: []
failSwapOn: false
failCgroupV1: false
oomScoreAdj: 0
localStorageCapacityIsolation: false
makeIPTablesUtilChains: false
evictionHard: {nodefs.available: "0%"}
imageGCHighThresholdPercent: 100
volumePluginDir: /var/lib/flex
resolvConf: ""
clusterDNS: [10.77.0.1]
clusterDomain: cluster.local
END

containerd --config containerd.toml &>containerd.log &
until [[ -S /run/containerd/containerd.sock ]]; do sleep 0.1; done
for image in "$CLUSTER"/images/*.tar; do ctr --namespace k8s.io images import "$image"; done

socat -b 262144 UNIX-LISTEN:containerd.sock,fork UNIX-CONNECT:/run/containerd/containerd.sock &

# Runs the kubelet, and restarts it whenever a line is written to the pipe `restart-kubelet`.
run_kubelet() {
    mkfifo restart-kubelet
    while true; do
        # Nothing reads the resource statistics, and collecting them costs CPU time.
        kubelet --config=kubelet.yaml --kubeconfig="$KUBECONFIG" --node-ip="10.77.0.1$number" --housekeeping-interval=1h &
        local kubelet=$!
        { read -r <restart-kubelet && kill "$kubelet"; } &
        wait "$kubelet"
    done
}
run_kubelet &>kubelet.log &
# A zero keeps kube-proxy from changing a setting that belongs to the whole machine.
kube-proxy --kubeconfig="$KUBECONFIG" --proxy-mode=nftables --cluster-cidr=10.244.0.0/16 --oom-score-adj=0 \
    --conntrack-max-per-core=0 --conntrack-tcp-timeout-established=0 --conntrack-tcp-timeout-close-wait=0 &>proxy.log &

wait -n

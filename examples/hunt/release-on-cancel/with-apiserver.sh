#!/bin/sh
# Runs a command with $KUBECONFIG set to a temporary API server on loopback, for those who have no test cluster.
# It needs etcd, kube-apiserver and curl, and no root.
#
#   sh with-apiserver.sh ./repro
set -eu
folder=$(mktemp -d)
servers=
trap 'kill -9 $servers; rm -rf "$folder"' EXIT
trap exit INT TERM
token=$(od -An -N16 -tx1 /dev/urandom | tr -d ' ')
echo "$token,admin,1,system:masters" >"$folder/tokens.csv"

etcd --data-dir "$folder/etcd" --listen-peer-urls http://127.0.0.1:23800 \
    --listen-client-urls http://127.0.0.1:23790 --advertise-client-urls http://127.0.0.1:23790 >"$folder/log" 2>&1 &
servers=$!
kube-apiserver --etcd-servers=http://127.0.0.1:23790 --cert-dir="$folder" --secure-port=26443 \
    --bind-address=127.0.0.1 --advertise-address=127.0.0.1 --endpoint-reconciler-type=none \
    --service-cluster-ip-range=10.96.0.0/24 --token-auth-file="$folder/tokens.csv" \
    --service-account-issuer=https://test --service-account-key-file="$folder/apiserver.key" \
    --service-account-signing-key-file="$folder/apiserver.key" >>"$folder/log" 2>&1 &
servers="$servers $!"

until curl -fsk -o /dev/null -H "Authorization: Bearer $token" https://127.0.0.1:26443/api/v1/namespaces/default; do
    kill -0 $! || { tail "$folder/log"; exit 1; }
    sleep 1
done
export KUBECONFIG="$folder/kubeconfig"
cat >"$KUBECONFIG" <<END
current-context: test
contexts: [{ name: test, context: { cluster: test, user: test } }]
clusters: [{ name: test, cluster: { server: "https://127.0.0.1:26443", certificate-authority: apiserver.crt } }]
users: [{ name: test, user: { token: "$token" } }]
END
"$@"

#!/bin/bash
# Empties each volume whose claim has been deleted, and then offers the volume to new claims.
set -u

while sleep 20; do
    for volume in $(kubectl get pv --output='jsonpath={.items[?(@.status.phase=="Released")].metadata.name}'); do
        # The folder is replaced, so that a process which still has the old one mounted cannot write to the new one.
        folder=${volume%-*}/lib/volume-${volume#*-}
        rm -rf "$folder" && mkdir --mode=777 "$folder" && kubectl patch "pv/$volume" --patch='{"spec": {"claimRef": null}}'
    done
done

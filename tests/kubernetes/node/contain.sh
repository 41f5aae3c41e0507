#!/usr/bin/env bash
# Runs init.sh in new namespaces and in one new cgroup. Afterwards, it removes that cgroup and the node's folder.
# Usage: contain.sh FOLDER CGROUP_NAME
set -euo pipefail
folder=$1 name=$2 created=()
cd "$folder"

clean_up() {
    for cgroup in "${created[@]}"; do
        for _ in {1..60}; do find "$cgroup" -depth -type d -exec rmdir {} + && break || sleep 1; done
    done
    rm -rf --one-file-system "$folder"
}
trap clean_up EXIT
trap 'rm -f wanted; wait; exit' TERM INT HUP

# The new cgroup is below the current one in each hierarchy, so that the limits of the current one still hold.
while IFS=: read -r _ controllers path; do
    [ "$controllers" ] || continue
    parent=/sys/fs/cgroup/${controllers#name=}$path
    mkdir "$parent/$name"
    created+=("$parent/$name")
    if [ "$controllers" = cpuset ]; then cp "$parent"/cpuset.{cpus,mems} "$parent/$name"; fi
    # By default, all processes of the node together would get only as much CPU time as one process outside.
    if [ -e "$parent/$name/cpu.shares" ]; then echo 8192 >"$parent/$name/cpu.shares"; fi
done </proc/self/cgroup

(
    for cgroup in "${created[@]}"; do echo $BASHPID >"$cgroup/cgroup.procs"; done
    exec unshare --net --mount --propagation private --cgroup --uts --ipc --pid --fork --kill-child bash init.sh
) <&0 &
wait $!

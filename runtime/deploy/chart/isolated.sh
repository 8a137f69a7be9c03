#!/bin/sh
# Starts the helper as root, and then the node under its own account. Both must see the same files, processes and GPUs.
set -eu
# A container sees only its own cgroup, and that read-only.
findmnt -rn -t cgroup,cgroup2 -o TARGET | xargs -n 1 mount -o remount,bind,rw

enter() { :; }
if [ -e /sys/fs/cgroup/cgroup.subtree_control ]; then
    # In cgroup v2, only a cgroup without processes hands its controllers on.
    own=/sys/fs/cgroup$(sed -n 's/^0:://p' /proc/self/cgroup)
    enter() { mkdir -p "$own/$1" && echo "$2" >"$own/$1/cgroup.procs"; }
    enter node $PPID
    enter node $$
    echo '+memory +pids +cpu' >"$own/cgroup.subtree_control"
fi

# No kernel runs without the helper, so its end makes Kubernetes restart the container.
{
    (enter helper 0 && exec nbos helper --for nbos) || :
    kill $$
} &
until [ -S /run/nbos-helper/socket ]; do sleep 0.1; done
exec setpriv --reuid nbos --regid nbos --clear-groups --no-new-privs nbos "$@"

# The job of an added host. Its arguments are the host's name and its mesh port, and `slurm.rs` sets the variables above.
# shellcheck shell=bash disable=SC2154,SC2317,SC2329
set -eu

# A user's defaults for squeue could hide jobs.
ask() (
    unset "${!SQUEUE_@}"
    timeout 20 squeue --all --noheader "$@"
)

# A job that was killed has left its secret and its sessions. Directories are listed before jobs, so that a new job keeps its own.
remove_ended() {
    local directories=("$prefix"*) living directory job
    living=$(ask --me --format=%A) && grep -qx "$SLURM_JOB_ID" <<<"$living" || return 0
    for directory in "${directories[@]}"; do
        job=${directory#"$prefix"}
        if [[ -O $directory && $job =~ ^([0-9]+)\.[[:alnum:]]{6}$ ]] && ! grep -qx "${BASH_REMATCH[1]}" <<<"$living"; then
            rm -rf "$directory" || true
        fi
    done
}

# At the limit, Slurm signals the cells too, and soon kills them. So the node stops before. An admin may still move the limit.
stop_in_time() {
    local end=$((SECONDS + warned_before)) left
    while kill -0 "$node" 2>/dev/null; do
        left=$(ask --jobs="$SLURM_JOB_ID" --format=%L) || left=
        if [[ $left =~ ^((([0-9]+)-)?([0-9]+):)?([0-9]+):([0-9]+)$ ]]; then
            set -- "${BASH_REMATCH[@]:3}"
            end=$((SECONDS + ((10#0$1 * 24 + 10#0$2) * 60 + 10#$3) * 60 + 10#$4))
        fi
        if [ "$left" != UNLIMITED ] && ((end - SECONDS <= stop_before)); then
            kill -TERM "$node"
            return
        fi
        sleep 30
    done
}

drain() {
    kill -USR1 "$node" || true
    if [ -z "${timer-}" ]; then
        stop_in_time &
        timer=$!
    fi
}

prefix=${TMPDIR:-/tmp}/nbos-${SLURM_CLUSTER_NAME-}-job-
state=$(mktemp -d "$prefix$SLURM_JOB_ID.XXXXXX")
trap 'rm -rf "$state"' EXIT
remove_ended
mkdir "$state/secrets"
install -m 600 "$secret" "$state/secrets/mesh"
printf '%s' "$configuration" >"$state/cluster.toml"
mkdir -p "$notebooks"
cd "$notebooks"
# Lightning and other libraries would take a cell for one of several tasks that srun has started.
unset "${!SLURM_NTASKS@}" SLURM_{NPROCS,TASKS_PER_NODE,PROCID,LOCALID,NODEID,GTIDS,TASK_PID}
NBOS_KERNEL__TAKE_FILES=$takes_files "$program" node "$1" --mesh "0.0.0.0:$2" --config "$state/cluster.toml" --state-dir "$state" &
node=$!
timer=
# Slurm sends USR1 to this shell alone, and the node drains at it. TERM reaches every process of the job.
trap drain USR1
trap : TERM
status=0
while kill -0 "$node" 2>/dev/null; do wait "$node" && status=0 || status=$?; done
exit "$status"

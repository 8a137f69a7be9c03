# The job of an added host. Its arguments are the host's name and its mesh port, and `slurm.rs` sets the variables above.
set -eu
state=$(mktemp -d "${TMPDIR:-/tmp}/nbos-$1.XXXXXX")
trap 'rm -rf "$state"' EXIT
mkdir "$state/secrets"
install -m 600 "$secret" "$state/secrets/mesh"
printf '%s' "$configuration" >"$state/cluster.toml"
mkdir -p "$notebooks"
cd "$notebooks"
NBOS_KERNEL__TAKE_FILES=$takes_files "$program" node "$1" --mesh "0.0.0.0:$2" --config "$state/cluster.toml" --state-dir "$state" &
node=$!
# Slurm sends USR1 to this shell alone, and the node drains at it. TERM reaches every process of the job.
trap 'kill -USR1 "$node"' USR1
trap : TERM
status=0
while kill -0 "$node" 2>/dev/null; do wait "$node" && status=0 || status=$?; done
exit "$status"

# Recipes for people who work on this repository. `just` lists them; `.ci/run` is what must pass.

# lists the recipes
default:
    @just --list

# everything that must pass: style, build, the quick tier of tests; `just ci --all` runs the heavy ones too, `just ci --all faults` one shard
ci *tier:
    .ci/run {{tier}}

# formats the code; the formatter for Python is there after the first `just python`
fmt:
    cargo fmt --all
    cd actors/python/shim && ../../../target/python-checks/bin/ruff format

# style and lints, as .ci/run checks them
lint:
    cargo fmt --all --check
    cargo clippy --workspace --all-targets -- -D warnings
    .ci/javascript/check

# writes docs/reference from the code: commands, configuration, HTTP API, metrics, the index of errors; and the chart's version
reference:
    NBOS_WRITE_REFERENCE=1 cargo test --workspace --test scenarios reference::comparison::

# unit tests of every crate, seconds
unit:
    cargo nextest run --workspace --exclude nbos-integration

# scenarios across real processes, minutes; `just scenarios faults::failover` picks some
scenarios filter="":
    cargo build -p nbos --bins --examples
    cargo nextest run -p nbos-integration {{filter}}

# a checkpoint, a file of 1 GB and a million files on hosts with disks of their own; needs root
files:
    .ci/python --environments
    cargo build --release -p nbos
    cargo test --release -p nbos-integration --test scenarios files_at_full_size -- --ignored --nocapture

# scenarios of lost and moved sessions, on nodes that have disks of their own; needs root
disks:
    cargo build -p nbos
    NBOS_DISKS=1 cargo nextest run -p nbos-integration -E 'test(faults::failover::) | test(scheduling::migration::)'

# times of one user's cells beside another user's worst ones, on a cluster held to one processor, or to NBTEST_CAP=150 hundredths; needs root and cgroups
worst-cell:
    cargo build --release -p nbos
    NBOS_ROUNDS=15 cargo test --release -p nbos-integration --test scenarios -- --nocapture --test-threads 1 one_users_worst_cell a_cell_that_fills_the_disk

# the fault scenarios with ten runs of the main one, and its figures
faults:
    cargo build -p nbos
    NBOS_RUNS=10 cargo nextest run -p nbos-integration --no-capture -E 'test(faults::failover::) | test(faults::restart::) | test(faults::sigstop::)'

# moves of a small and of a 1 GiB session, and their times
migration:
    cargo build --release -p nbos
    NBOS_MIB=1024 cargo test --release -p nbos-integration --test scenarios scheduling::migration:: -- --nocapture --test-threads=1

# who holds which GPU, watched under load through two hundred random kills: a quarter of an hour
leases kills="200":
    cargo build --release -p nbos
    NBOS_RUNS={{kills}} cargo test --release -p nbos-integration --test scenarios gpus::leases:: -- --nocapture
    NBOS_CELLS={{kills}} cargo test --release -p nbos-integration --test scenarios gpus::turns:: -- --nocapture --test-threads=1

# seeded schedules of elections, leases, hand-overs and faults in the simulator; NBOS_SEED=k begins at k
model seeds="10000":
    NBOS_SEEDS={{seeds}} cargo test --release -p nbos-kernel --lib -- schedules planned_hand_overs

# random cells, file changes and faults on real processes against a model; as root also disks and networks; h1 is not ended in the first rounds
campaign minutes="60" spared="0":
    cargo build -p nbos
    NBOS_MINUTES={{minutes}} NBOS_SPARED={{spared}} cargo test -p nbos-integration --test scenarios faults::campaign:: -- --nocapture

# fuzzes our parsers side by side for so many minutes; `just fuzz 60 notebook log` picks some
fuzz minutes="10" *targets:
    integration/fuzz/run {{minutes}} {{targets}}

# Jupyter's public suites and programs against a gateway, with all their cases: three minutes
suites:
    .ci/python --for-scenarios
    cargo build -p nbos
    SUITES_WHOLE=1 cargo test -p nbos-integration --test scenarios jupyter::suites:: -- --nocapture

# the browser loses its host, its gateway and its page, so many times in a row; pictures in target/screenshots
browser runs="10":
    .ci/python --for-scenarios
    cargo build -p nbos
    for run in $(seq {{runs}}); do cargo test -p nbos-integration --test scenarios jupyter::pages::heavy_a_page_shows -- --nocapture || exit; done

# a gigabyte of output towards a client that reads 10 kB/s: the nodes' memory, and the time of another kernel's cells
flood:
    cargo build --release -p nbos
    NBOS_MB=1000 cargo test --release -p nbos-integration --test scenarios jupyter::slow_reader:: -- --nocapture

# the quick tier of the Python shim's tests, in an environment of their own
python:
    .ci/python

# cold copies of large state in an S3-compatible store, moto's of the package registry; its client takes minutes to build
cold-copies:
    .ci/python --environments s3
    cargo build -p nbos --features s3
    env -u AWS_CA_BUNDLE NBOS_S3_SERVER=$PWD/target/python-s3/bin/moto_server AWS_ACCESS_KEY_ID=any AWS_SECRET_ACCESS_KEY=any \
        cargo nextest run -p nbos-objects -p nbos-integration --features nbos-objects/s3,nbos-integration/s3 \
        -E 'binary(t40_cold) | test(state::cold_copies::)'

# measures the main job beside jupyter_server, in a release build; writes docs/internals/results/main-job.md
bench:
    cargo build --release -p nbos
    cargo bench -p nbos-integration --bench main_job

# measures real sessions beside jupyter_server and the machine's limits, in a release build; writes docs/internals/results/state.md
bench-state *parts:
    .ci/python --for-scenarios
    .ci/python --environments survey
    cargo build --release -p nbos
    target/python-suites/bin/python -B integration/benches/sessions/state.py target/release/nbos target/python-libraries/bin/python {{parts}}

# measures everyday notebooks beside jupyter_server, in a release build, 35 minutes; writes docs/internals/results/everyday.md
bench-everyday *names:
    .ci/python --environments suites compiled pandas2
    cargo build --release -p nbos
    target/python-suites/bin/python -B integration/benches/sessions/everyday.py target/release/nbos {{names}}

# measures hand-overs with and without the check of copies, in a release build, three minutes; writes docs/internals/results/check.md
bench-check:
    .ci/python --environments suites
    cargo build --release -p nbos
    target/python-suites/bin/python -B integration/benches/sessions/checks.py target/release/nbos

# measures sessions that take turns on stand-in GPUs, in a release build, eight minutes; writes docs/internals/results/sharing.md
bench-sharing:
    .ci/python --environments suites libraries
    cargo build --release -p nbos
    target/python-suites/bin/python -B integration/benches/sessions/sharing.py target/release/nbos

# measures how fast a kernel starts beside jupyter_server, and as root also under isolation, in a release build; writes docs/internals/results/start.md
bench-start:
    cargo build --release -p nbos
    cargo bench -p nbos-integration --bench start

# measures a thousand sleeping sessions, in a release build, a quarter of an hour; writes docs/internals/results/idle.md
bench-idle:
    cargo build --release -p nbos
    cargo bench -p nbos-integration --bench idle

# measures a training of ResNet-18 with save points, whose host is killed, in a release build, eight minutes; writes docs/internals/results/save-points.md
bench-save-points:
    .ci/python --environments
    cargo build --release -p nbos
    cargo bench -p nbos-integration --bench save_points

# measures undo, forks and listings beside Kishu, in a release build, three minutes; writes docs/internals/results/history.md
bench-history:
    .ci/python --environments
    python3 -m venv target/python-history
    target/python-history/bin/pip install --quiet numpy psutil websocket-client
    -target/python-history/bin/pip install --quiet kishu==0.3.4
    cargo build --release -p nbos
    target/python-history/bin/python -B integration/benches/sessions/history.py target/release/nbos target/python-tests/bin/python

# measures JupyterLab's first page and first cell; writes docs/internals/results/first-page.md
bench-first-page:
    python3 -m venv target/python-first-page
    target/python-first-page/bin/pip install --quiet playwright psutil websocket-client
    cargo build --release -p nbos
    target/python-first-page/bin/python -B integration/benches/sessions/first_page.py target/release/nbos

# measures how fast the scheduling policy decides and simulates, two minutes; writes docs/internals/results/policy.md
bench-policy:
    cargo bench -p nbos-integration --bench policy

# simulates the tables and charts of docs/internals/results/scheduling.md and savings.md again, from AdobeTrace's sensei_june_60sec.csv; a minute
bench-scheduling trace:
    cargo build --release -p nbos
    python3 integration/benches/scheduling.py target/release/nbos {{trace}}
    python3 -B integration/benches/sessions/savings.py target/release/nbos {{trace}}

# every sequence of the corpus on real clusters, in every way: half an hour and more
corpus filter="":
    .ci/python --environments
    cargo build -p nbos
    NBOS_CORPUS_ALL=1 NBOS_CORPUS={{filter}} cargo test -p nbos-integration --test scenarios corpus::moves:: -- --nocapture --test-threads=1

# docstring examples and workflows of libraries, with a move after every statement; writes docs/internals/results/survey.md
[positional-arguments]
survey *arguments:
    .ci/python --environments survey
    -target/python-survey/bin/python -m compileall -qq -j 0 -x '/tests?/' target/python-survey/lib actors/python/shim/nbos_kernel
    PYTHONPATH=integration target/python-survey/bin/python -m survey "$@"

# `nbos doctor` with these options, and the test notebooks, on this machine's NVIDIA GPUs; if no check fails, writes docs/internals/results/gpu.md
gpu *options:
    .ci/python --environments libraries
    cargo build --release -p nbos
    target/release/nbos doctor --python target/python-tests/bin/python --report target/gpu.md {{options}}
    target/python-libraries/bin/python -B integration/gpu/examples.py "$(nvidia-smi --id=0 --query-gpu=uuid --format=csv,noheader)" >>target/gpu.md
    sed -i '/^<!-- /q' docs/internals/results/gpu.md
    tail -n +2 target/gpu.md >>docs/internals/results/gpu.md

# eighteen kernels on six GPUs, a day of the real trace if it is there, else of one that is made; results in target/load-18
load-18 start="38880" speed="360":
    cargo build --release -p nbos
    integration/benches/load_18 {{start}} {{speed}}

# ten thousand simulated clusters whose hosts fail, checked after every event: half a minute
seeds count="10000":
    NBOS_SEEDS={{count}} cargo test --release -p nbos-sim hosts_fail -- --nocapture

# real torch on stand-in GPUs beside its simulation, five minutes; writes docs/internals/results/calibration.md
calibrate:
    .ci/python --environments suites libraries
    cargo build --release -p nbos
    target/python-suites/bin/python -B integration/benches/sessions/calibrate.py target/release/nbos

# the busy day on real nodes under both policies, beside its simulation, 12 minutes; takes --speed, --share, --hosts and --kib; writes docs/internals/results/live.md
bench-live trace *options:
    .ci/python --environments suites
    cargo build --release -p nbos
    target/python-suites/bin/python -B integration/benches/sessions/live.py target/release/nbos {{trace}} {{options}}

# builds `deb`, `image`, `wheel` or `chart` into target/packages, or `all` of a release with checksums; the image needs root
package kind:
    runtime/deploy/package {{kind}}

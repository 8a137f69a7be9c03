//! Launchers of several processes, and frameworks other than torch.

use nbos::client::{Execute, Framing};
use nbos_integration::{Drivers, Walled, python_with_torch, root, this_test};
use serde_json::json;

use crate::reference::markdown::documents;

#[tokio::test]
async fn heavy_the_guides_launchers_train_on_two_gpus() {
    let Some(python) = python_with_torch("python-libraries") else {
        return;
    };
    let Some(drivers) = Drivers::with_gpus(2, &this_test()) else {
        return;
    };
    let cluster = drivers.hosts(&[&[0, 1]], Some(&python)).await;
    let mut cells = cluster.kernel().await.open(Framing::V1).await;
    cells.ok("%env GLOO_SOCKET_IFNAME=lo").await;
    // The environment of the large libraries borrows torch from this one, and so lacks its programs.
    let programs = root().join("target/python-tests/bin");
    cells
        .ok(&format!("import os; os.environ['PATH'] += ':' + {programs:?}"))
        .await;
    let (mut printed, mut launches) = (String::new(), 0);
    for block in &documents()["docs/guide/several-gpus.md"].blocks {
        if block.language == "python" {
            let outcome = cells.run(&Execute::new(&block.code)).await;
            printed = outcome.stdout() + &outcome.stderr();
            assert!(outcome.is_ok(), "{}{:?}\n{printed}", block.code, outcome.error());
        } else {
            assert!(
                block.code.lines().all(|line| printed.contains(line)),
                "{}is not in:\n{printed}",
                block.code
            );
            launches += usize::from(block.code.contains("rank"));
        }
    }
    let mut workers: Vec<u32> = drivers.work(1).into_iter().map(|(pid, _)| pid).collect();
    workers.sort_unstable();
    workers.dedup();
    assert_eq!(
        (launches, workers.len()),
        (2, 2),
        "each launcher had a worker on the second GPU"
    );
    assert!(drivers.used_by().iter().all(|pid| !workers.contains(pid)));
}

#[tokio::test]
async fn heavy_jax_takes_no_memory_ahead_and_a_second_process_finds_its_compilation() {
    let Some(python) = python_with_torch("python-libraries") else {
        return;
    };
    let Some(drivers) = Drivers::with_gpus(1, &this_test()) else {
        return;
    };
    let mut cluster = drivers.cluster("");
    cluster.variables.extend([
        ("NBOS_PYTHON__INTERPRETER", python),
        ("XDG_CACHE_HOME", cluster.path("cache")),
        ("TF_FORCE_GPU_ALLOW_GROWTH", "false".into()),
    ]);
    cluster.up().await;
    let compile = "%%gpu 1\nimport jax, jaxlib.xla_client as xla, os\nevents = []\n\
        jax.config.update('jax_persistent_cache_min_compile_time_secs', 0)\n\
        jax.monitoring.register_event_listener(lambda name, **_: events.append(name))\n\
        jax.jit(lambda x: x * 3)(1.0)\n\
        print('/jax/compilation_cache/cache_hits' in events, xla.generate_pjrt_gpu_plugin_options()['preallocate'])";
    for expected in ["False False\n", "True False\n"] {
        let mut cells = cluster.kernel().await.open(Framing::V1).await;
        assert_eq!(cells.ok(compile).await, expected);
        assert_eq!(
            cells.value("os.environ['TF_FORCE_GPU_ALLOW_GROWTH']").await,
            json!("false"),
            "the admin has chosen"
        );
    }
}

#[tokio::test]
async fn heavy_isolated_users_share_compilations_between_their_own_kernels_only() {
    let Some(cluster) = Walled::start(1, "user", "env.CUDA_VISIBLE_DEVICES = \"\"").await else {
        return;
    };
    let (ada, bob) = (cluster.user("ada").await, cluster.user("bob").await);
    let visit = "import os\nfor name in 'JAX_COMPILATION_CACHE_DIR', 'TORCHINDUCTOR_CACHE_DIR':\n    \
        print(os.path.exists(os.environ[name]), end=' '); os.makedirs(os.environ[name], exist_ok=True)";
    for (user, expected) in [(&ada, "False False "), (&ada, "True True "), (&bob, "False False ")] {
        assert_eq!(cluster.session(user, "python3").await.1.ok(visit).await, expected);
    }
}

//! Leases follow the work of real torch: threads, prompts, scripts, widgets and apps. None of it computes without a lease.

use std::sync::atomic::{AtomicBool, Ordering};

use nbos::client::{Channel, Execute, Framing, Message};
use nbos_integration::{
    Cells, Cluster, Drivers, Kernel, LONG, SHORT, Shape, assert_work_was_leased, holds, is_alive, kill_9,
    python_with_torch, stays, this_test,
};
use serde_json::json;

use super::children::{A_WHILE, HOLD, has_gpus, start_script, waits};
use crate::jupyter::pages::{browse, has_chromium, python};

/// `ask(n)` is 4096 n. The weights take 64 MiB, so they have to leave for the next session.
const MODEL: &str = "import os, sys, threading, time, torch
model = torch.nn.Linear(4096, 4096, bias=False, device='cuda').requires_grad_(False); model.weight.fill_(1)
def ask(n): return int(model(torch.full((4096,), float(n), device='cuda'))[0].item())
print(os.getpid())";

/// A process may keep the stand-in's context of 500 MiB on a GPU, and little more.
const CONTEXT: u64 = 540 << 20;

/// One node whose kernels get one of so many GPUs.
async fn machine(gpus: u32, shape: Shape) -> Option<(Drivers, Cluster)> {
    machine_with("python-tests", gpus, "", shape).await
}

pub(super) async fn machine_with(python: &str, gpus: u32, extra: &str, shape: Shape) -> Option<(Drivers, Cluster)> {
    let python = python_with_torch(python)?;
    let drivers = Drivers::with_gpus(gpus, &this_test())?;
    let extra = format!("[cluster]\nreplicas = 1\n[gpu]\ncontext = {CONTEXT}\n{extra}");
    let mut cluster = Cluster::prepared(&Shape {
        nodes: 1,
        gpus: 1,
        extra,
        interpreter: Some(python.clone()),
        ..shape
    });
    let path = cluster.path("cluster.toml");
    let simulated = std::fs::read_to_string(&path).expect("cluster.toml is readable");
    std::fs::write(path, simulated.replace("{ simulated = 1 }", "{ nvml = true }")).expect("cluster.toml is written");
    cluster.variables.extend(
        drivers
            .with_torch(&python)
            .into_iter()
            .map(|(name, value)| (name, value.into())),
    );
    cluster.up().await;
    Some((drivers, cluster))
}

async fn session(cluster: &Cluster) -> (Kernel, Cells) {
    let kernel = cluster.kernel().await;
    let cells = kernel.open(Framing::V1).await;
    (kernel, cells)
}

async fn hold(cells: &mut Cells) {
    cells.send_together(&[HOLD]).await;
    cells.until_printed("holds").await;
}

async fn shown(cluster: &Cluster, kernel: &Kernel) -> String {
    cluster.nbos(&["kernel", &kernel.id]).await.stdout
}

#[tokio::test]
async fn heavy_a_thread_keeps_the_gpu_while_it_computes_and_an_idle_one_lets_others_in() {
    let Some((drivers, cluster)) = machine(1, Shape::default()).await else {
        return;
    };
    let ((hers, mut ada), (his, mut bob)) = (session(&cluster).await, session(&cluster).await);
    let process = ada.ok(MODEL).await;
    let start = "seen, goes = set(), threading.Event(); goes.set()
def train():
    while goes.wait(): seen.add(ask(2))
threading.Thread(target=train, name='trainer', daemon=True).start()
while not seen: time.sleep(0.01)";
    let told = ada.run(&Execute::new(start)).await.stderr();
    assert_eq!(told.matches("NB0424").count(), 1, "{told}");
    bob.send_together(&["%%gpu 1\npass"]).await;
    bob.until_shown("waiting for 1 GPU").await;
    let view = shown(&cluster, &hers).await;
    assert!(view.contains("trainer") && view.contains("holds 1 GPU"), "{view}");
    assert_eq!(ada.ok("print(ask(1), seen)").await, "4096 {8192}\n");
    assert!(waits(&his).await, "her cell has shared the lease of her thread");
    ada.ok("goes.clear()").await;
    assert_eq!(bob.ends(1).await, ["ok"]);

    let flag = cluster.path("go");
    let first = format!("print(ask(3), flush=True)\nwhile not os.path.exists({flag:?}): time.sleep(0.01)");
    ada.send_together(&[
        &first,
        &format!("assert ask(1) == 4096 and not os.path.exists({flag:?})"),
    ])
    .await;
    ada.until_printed("12288").await;
    bob.send_together(&[&format!("%%gpu 1\nimport os; os.remove({flag:?})")])
        .await;
    bob.until_shown("waiting for 1 GPU").await;
    std::fs::write(&flag, "").expect("the flag");
    assert_eq!(ada.ends(2).await, ["ok", "ok"], "his cell has run between hers");
    assert_eq!(ada.ok("print(os.getpid())").await, process);
    assert_work_was_leased(&cluster.client(), &drivers, 1).await;
}

#[tokio::test]
async fn heavy_a_prompt_gives_its_gpu_away_and_queues_again_with_the_answer() {
    let Some((drivers, cluster)) = machine(1, Shape::default()).await else {
        return;
    };
    let ((hers, mut ada), (his, mut bob)) = (session(&cluster).await, session(&cluster).await);
    let process = ada.ok(MODEL).await;
    let chat = "while True: print('answer', ask(input()), flush=True)";
    // Without `nosigint`, an interrupt after `c` would open the debugger again.
    let debugged =
        "import pdb\ndef f(): pdb.Pdb(nosigint=True).set_trace(); print('answer', ask(2), flush=True); input()\nf()";
    for (cell, value) in [(chat, "2"), (debugged, "c")] {
        ada.send_with(cell, json!({"allow_stdin": true})).await;
        ada.next("input_request").await;
        hold(&mut bob).await;
        assert!(shown(&cluster, &hers).await.contains("state waits for input"));
        let answer = Message::request(
            Channel::Stdin,
            "input_reply",
            ada.connection.session(),
            None,
            json!({"value": value}),
        );
        ada.connection.send(&answer).await.expect("sent");
        ada.until_shown("waiting for 1 GPU").await;
        his.interrupt().await;
        assert_eq!(bob.ends(1).await, ["KeyboardInterrupt"]);
        ada.until_printed("8192").await;
        holds("she is asked again", SHORT, async || {
            shown(&cluster, &hers).await.contains("waits for input")
        })
        .await;
        has_gpus(&hers, 0).await;
        hers.interrupt().await;
        assert_eq!(ada.ends(1).await, ["KeyboardInterrupt"]);
    }
    assert_eq!(ada.ok("assert ask(1) == 4096; print(os.getpid())").await, process);
    assert_work_was_leased(&cluster.client(), &drivers, 1).await;
}

#[tokio::test]
async fn heavy_a_training_after_nohup_has_a_lease_from_its_start_to_its_end() {
    let Some((drivers, cluster)) = machine(1, Shape::default()).await else {
        return;
    };
    let ((hers, mut ada), (his, mut bob)) = (session(&cluster).await, session(&cluster).await);
    ada.ok("import sys").await;
    let (child, told) = start_script(&cluster, &mut ada, &format!("{MODEL}\nwhile ask(1): time.sleep(0.2)")).await;
    assert!(told.contains("NB0424") && told.contains("train.py"), "{told}");
    bob.send_together(&["%%gpu 1\npass"]).await;
    bob.until_shown("waiting for 1 GPU").await;
    holds("the script trains", LONG, async || !drivers.work(0).is_empty()).await;
    stays("he waits for it", A_WHILE, async || {
        is_alive(child) && waits(&his).await
    })
    .await;
    let (view, hosts) = (shown(&cluster, &hers).await, cluster.nbos(&["hosts"]).await.stdout);
    assert!(view.contains("train.py") && view.contains("holds 1 GPU"), "{view}");
    assert!(
        hosts.contains(&hers.id[..8]) && !hosts.contains("without a lease"),
        "{hosts}"
    );
    assert_eq!(
        ada.run(&Execute::new("%%gpu 1\npass")).await.stderr(),
        "",
        "she is told once"
    );
    kill_9(child);
    assert_eq!(bob.ends(1).await, ["ok"]);
    assert_work_was_leased(&cluster.client(), &drivers, 1).await;
}

#[tokio::test]
async fn heavy_a_cell_that_waits_for_its_own_gpu_names_the_variable_that_ties_it() {
    let Some((drivers, cluster)) = machine(2, Shape::default()).await else {
        return;
    };
    let ((hers, mut ada), (_, mut bob), (third, mut cy)) = (
        session(&cluster).await,
        session(&cluster).await,
        session(&cluster).await,
    );
    ada.ok(MODEL).await;
    let loader = "it = iter(torch.utils.data.DataLoader(range(2, 9), num_workers=1)); ask(next(it))";
    let told = ada.run(&Execute::new(loader)).await.stderr();
    assert!(!told.contains("NB0424"), "an idle worker holds nothing: {told}");
    hold(&mut cy).await;
    hold(&mut bob).await;
    third.interrupt().await;
    has_gpus(&third, 0).await;

    ada.send_together(&["ask(next(it))"]).await;
    let told = ada.until_shown("waiting for 1 GPU").await;
    let parts = ["why it needs a GPU", "`it`", "cannot leave", "`del`", "%%gpu 0"];
    assert!(parts.iter().all(|part| told.contains(part)), "{told}");
    hers.interrupt().await;
    assert_eq!(ada.ends(1).await, ["KeyboardInterrupt"]);
    ada.ok("del it").await;
    assert_eq!(ada.ok("print(ask(1))").await, "4096\n");
    assert!(!drivers.work(1).is_empty(), "she has the other GPU");
}

#[tokio::test(flavor = "multi_thread")]
async fn heavy_gradio_and_a_slider_call_a_model_while_another_notebook_trains_by_turns() {
    let (Some(driver), Some(apps), true) = (python("python-browser"), python("python-apps"), has_chromium()) else {
        return println!("skipped: it needs chromium, and the environments that .ci/python makes");
    };
    let Some((drivers, cluster)) = machine(
        1,
        Shape {
            pages: true,
            ..Shape::default()
        },
    )
    .await
    else {
        return;
    };
    // Torch and Gradio are in two environments.
    let packages = apps.with_file_name("../lib/python*/site-packages");
    let first = format!("{MODEL}\nimport glob; sys.path += map(os.path.realpath, glob.glob({packages:?}))");
    std::fs::write(cluster.path("model.txt"), first).expect("the first cell of the page");
    let (_, mut trainer) = session(&cluster).await;
    trainer
        .ok(&format!(
            "{MODEL}\nw = torch.zeros(1, device='cuda', requires_grad=True); sgd = torch.optim.SGD([w], lr=1)"
        ))
        .await;
    let is_done = AtomicBool::new(false);
    let trains = async {
        for step in (1..).take_while(|_| !is_done.load(Ordering::Relaxed)) {
            let cell = "sgd.zero_grad(); (-w * ask(1)).backward(); sgd.step(); time.sleep(2); print(int(w.item()))";
            assert_eq!(trainer.ok(cell).await, format!("{}\n", 4096 * step));
            std::fs::write(cluster.path(&format!("step-{step}")), "").expect("a sign for the page");
        }
    };
    let browses = async {
        browse(&driver, &cluster, "apps:models", "h1").await;
        is_done.store(true, Ordering::Relaxed);
    };
    tokio::join!(trains, browses);
    let hosts = cluster.client().hosts(SHORT).await.expect("the host");
    assert!(hosts[0].gpus[0].vacated.times >= 12, "{hosts:?}");
    assert_work_was_leased(&cluster.client(), &drivers, 1).await;
}

//! A full machine is shared: trainings yield at save points, cells pass a blocked request, and only a limit interrupts a cell.

use nbos::client::{Execute, Framing};
use nbos_integration::{
    Cells, Cluster, Drivers, Kernel, LONG, Person, Shape, assert_work_was_leased, holds, kill_9, this_test,
};
use serde_json::json;

use super::children::{HOLD, has_gpus, waits};
use super::choice::WORK;
use super::work::machine_with;

const TURNS: &str = "[cells]\nstop_grace = 0\n[turns]\nleast_run = 1\n";

/// Runs until the file `done` is there, and fails if an iteration is missing or has run twice.
const LOOP: &str = "import os, time, nbos_kernel
seen, first = [], os.getpid()
for step in nbos_kernel.steps(range(10**6), resume=True):
    assert nbos_kernel.gpus()
    seen.append(step); time.sleep(0.02)
    with open('steps', 'a') as file: print(step, file=file)
    del file
    if step == 0: print('trains', flush=True)
    if os.path.exists('done'): break
assert seen == list(range(step + 1)) == list(map(int, open('steps')))";

/// While `disturbed`, three steps last until a save point is asked for. So the training cannot end before it has yielded three times.
const TRAINER: &str = "import hashlib, operator, os, time, nbos_kernel, torch, transformers
from nbos_kernel.callbacks.transformers import SavePoints
class Slow(transformers.TrainerCallback):
    def on_step_begin(self, args, state, control, **_):
        if disturbed and state.global_step in (2, 5, 9):
            print(f'at step {state.global_step}', flush=True)
            while not operator.attrgetter('saves.points.Cell.running.is_wanted')(nbos_kernel): time.sleep(0.02)
def new_trainer(*callbacks):
    torch.manual_seed(0)
    config = transformers.BertConfig(vocab_size=50, hidden_size=16, num_hidden_layers=1, num_attention_heads=2, intermediate_size=16)
    data = [{'input_ids': torch.randint(50, (8,)), 'labels': row % 2} for row in range(16)]
    args = transformers.TrainingArguments('out', num_train_epochs=3, per_device_train_batch_size=4, learning_rate=0.01, report_to=[],
                                          save_strategy='no', disable_tqdm=True)
    model = transformers.BertForSequenceClassification(config)
    return transformers.Trainer(model=model, args=args, train_dataset=data, callbacks=[Slow(), *callbacks])
def weights():
    assert trainer.model.device.type == 'cuda'
    print(hashlib.sha1(b''.join(it.detach().cpu().numpy().tobytes() for it in trainer.model.parameters())).hexdigest())";

async fn machine(gpus: u32, turns: &str) -> Cluster {
    let extra = format!("[cluster]\nreplicas = 1\n{turns}");
    Cluster::shaped(Shape {
        nodes: 1,
        gpus,
        extra,
        ..Shape::default()
    })
    .await
}

async fn user(cluster: &Cluster, name: &str) -> (Kernel, Cells) {
    Person::at(cluster, "h1", name).await.opens("a.ipynb").await
}

async fn start(cells: &mut Cells, code: &str, prints: &str) {
    cells.send_together(&[code]).await;
    cells.until_printed(prints).await;
}

async fn train(cells: &mut Cells) {
    start(cells, &format!("%%gpu 1\n{LOOP}"), "trains").await;
}

async fn finish(cluster: &Cluster, name: &str, cells: &mut Cells) {
    std::fs::write(cluster.path(&format!("users/{name}/done")), "").expect("the flag");
    assert_eq!(cells.ends(1).await, ["ok"]);
}

#[tokio::test]
async fn a_newcomer_runs_on_a_machine_full_of_trainings_and_they_go_on_in_their_processes() {
    let cluster = machine(2, TURNS).await;
    let ((_, mut ada), (_, mut bob), (_, mut cy)) =
        tokio::join!(user(&cluster, "ada"), user(&cluster, "bob"), user(&cluster, "cy"));
    tokio::join!(train(&mut ada), train(&mut bob));
    cy.ok("%%gpu 1\npass").await;
    cy.ok("%%gpu 2\npass").await;
    for (name, cells) in [("ada", &mut ada), ("bob", &mut bob)] {
        finish(&cluster, name, cells).await;
        cells.ok("assert first == os.getpid()").await;
    }
}

#[tokio::test]
async fn heavy_a_paused_training_outlives_its_process_and_an_interrupt_ends_it_with_its_variables() {
    let cluster = machine(1, TURNS).await;
    let ((hers, mut ada), (his, mut bob)) = tokio::join!(user(&cluster, "ada"), user(&cluster, "bob"));
    train(&mut ada).await;
    ada.send_together(&["seen = None"]).await;
    start(&mut bob, HOLD, "holds").await;
    ada.until_shown("NB0486").await;
    kill_9(hers.record().await.replicas[0].pid.expect("her process"));
    ada.until_shown("it waits for 10 min").await;
    his.interrupt().await;
    assert_eq!(bob.ends(1).await, ["KeyboardInterrupt"]);
    ada.until_printed("NB0936").await;

    start(&mut bob, HOLD, "holds").await;
    ada.until_shown("NB0486").await;
    hers.interrupt().await;
    assert_eq!(ada.ends(2).await, ["KeyboardInterrupt", "aborted"]);
    ada.ok(LOOP.lines().last().expect("its check")).await;
}

#[tokio::test]
async fn heavy_a_training_whose_memory_cannot_leave_yields_with_its_process() {
    let Some(drivers) = Drivers::with_gpus(2, &this_test()) else {
        return;
    };
    let mut cluster = drivers.cluster(TURNS);
    cluster.up().await;
    let ((_, mut ada), (his, mut bob), (_, mut cy)) =
        tokio::join!(user(&cluster, "ada"), user(&cluster, "bob"), user(&cluster, "cy"));
    start(&mut bob, HOLD, "holds").await;
    // CUDA is started past torch, so this memory leaves only with the process.
    start(&mut ada, &format!("%%gpu 1\n{WORK}work()\n{LOOP}"), "trains").await;
    start(&mut cy, HOLD, "holds").await;
    ada.until_shown("NB0486").await;
    his.interrupt().await;
    ada.until_printed("others had a turn").await;
    finish(&cluster, "ada", &mut ada).await;
}

#[tokio::test]
async fn heavy_a_paused_training_moves_to_another_gpu_that_stays_free() {
    let Some((drivers, cluster)) = machine_with("python-tests", 2, TURNS, Shape::default()).await else {
        return;
    };
    let ((_, mut ada), (his, mut bob), (third, mut cy)) =
        tokio::join!(user(&cluster, "ada"), user(&cluster, "bob"), user(&cluster, "cy"));
    start(&mut bob, HOLD, "holds").await;
    ada.ok("import torch; total = torch.zeros(9, device='cuda')").await;
    start(&mut ada, &LOOP.replace("del file", "del file; total += 1"), "trains").await;
    cy.ok("%%gpu 1\npass").await;
    start(&mut cy, HOLD, "holds").await;
    his.interrupt().await;
    ada.until_printed("others had a turn").await;
    finish(&cluster, "ada", &mut ada).await;
    ada.ok("assert total.is_cuda and total.tolist() == [len(seen)] * 9")
        .await;
    third.interrupt().await;
    assert_work_was_leased(&cluster.client(), &drivers, 2).await;
}

#[tokio::test]
async fn heavy_a_trainer_that_has_yielded_three_times_has_the_weights_of_an_undisturbed_run() {
    let Some((drivers, cluster)) = machine_with("python-libraries", 1, TURNS, Shape::default()).await else {
        return;
    };
    let ((_, mut ada), (_, mut bob)) = tokio::join!(user(&cluster, "ada"), user(&cluster, "bob"));
    ada.ok(TRAINER).await;
    ada.ok("disturbed, first = False, os.getpid(); trainer = new_trainer(); trainer.train()")
        .await;
    let undisturbed = ada.ok("weights()").await;
    ada.send_together(&["disturbed = True; trainer = new_trainer(SavePoints(resume=True))\ntrainer.train()"])
        .await;
    for step in [2, 5, 9] {
        ada.until_printed(&format!("at step {step}")).await;
        let saved = bob
            .ok("%%gpu 1\nimport os, glob; print(*map(os.path.basename, glob.glob('../ada/save-points/*/*')))")
            .await;
        let newest = saved
            .split_whitespace()
            .filter_map(|it| it.strip_prefix("checkpoint-")?.parse().ok())
            .max();
        assert_eq!(newest, Some(step + 1), "he has waited for one save point");
    }
    assert_eq!(ada.ends(1).await, ["ok"]);
    assert_eq!(ada.ok("assert first == os.getpid(); weights()").await, undisturbed);
    let hosts = cluster.client().hosts(LONG).await.expect("the host");
    assert!(hosts[0].gpus[0].vacated.times >= 3, "{hosts:?}");
    assert_work_was_leased(&cluster.client(), &drivers, 1).await;
}

#[tokio::test]
async fn heavy_cells_pass_a_blocked_request_until_the_gpu_is_kept_for_it() {
    let cluster = machine(2, "").await;
    let ((hers, mut ada), (his, mut bob), (_, mut cy)) =
        tokio::join!(user(&cluster, "ada"), user(&cluster, "bob"), user(&cluster, "cy"));
    start(&mut bob, HOLD, "holds").await;
    cy.send_together(&["%%gpu 2\npass"]).await;
    cy.until_shown("held by bob").await;
    start(&mut ada, HOLD, "holds").await;
    cy.until_shown("ada (1 GPU").await;
    his.interrupt().await;
    assert_eq!(bob.ends(1).await, ["KeyboardInterrupt"]);
    bob.send_together(&["%%gpu 1\npass"]).await;
    bob.until_shown("kept for cy, who needs 2 at once").await;
    hers.interrupt().await;
    while cy.next("update_display_data").await["data"] != json!({}) {}
    cy.next("execute_input").await;
    assert_eq!([cy.ends(1).await, bob.ends(1).await], [["ok"]; 2]);
}

#[tokio::test]
async fn heavy_a_long_cell_leaves_the_gpu_for_short_cells_when_one_waits() {
    let cluster = machine(2, &format!("{TURNS}short_gpus = 1\nshort_run = 2\n")).await;
    let ((hers, mut ada), (_, mut bob), (_, mut cy)) =
        tokio::join!(user(&cluster, "ada"), user(&cluster, "bob"), user(&cluster, "cy"));
    start(&mut ada, HOLD, "holds").await;
    start(&mut bob, "%%gpu 1\nimport time; kept = 7; time.sleep(600)", "NB0487").await;
    let outcome = cy.run(&Execute::new("%%gpu 1\npass")).await;
    assert!(outcome.is_ok() && outcome.stderr().is_empty(), "{outcome:?}");
    assert_eq!(bob.ends(1).await, ["KeyboardInterrupt"]);
    assert_eq!(bob.ok("print(kept)").await, "7\n");
    has_gpus(&hers, 1).await;
}

#[tokio::test]
async fn heavy_the_queue_follows_the_weights_of_groups() {
    let cluster = machine(
        1,
        &format!("[users]\ngroups.staff = ['ada']\n{TURNS}weights.staff = 1_000_000\n"),
    )
    .await;
    let ((_, mut ada), (his, mut bob), (_, mut cy)) =
        tokio::join!(user(&cluster, "ada"), user(&cluster, "bob"), user(&cluster, "cy"));
    ada.ok("%%gpu 1\nimport time; time.sleep(3)").await;
    bob.ok("%%gpu 1\npass").await;
    start(&mut cy, HOLD, "holds").await;
    bob.send_together(&[HOLD]).await;
    holds("he waits", LONG, async || waits(&his).await).await;
    ada.send_together(&[HOLD]).await;
    bob.until_shown("2nd in line").await;
}

#[tokio::test]
async fn heavy_a_training_that_has_paused_for_long_goes_on_at_another_host() {
    let extra = format!("{TURNS}[kernel]\ngpu_wait = 20\n");
    let cluster = Cluster::shaped(Shape {
        gpus: 1,
        extra,
        ..Shape::default()
    })
    .await;
    let ((hers, mut ada), (_, mut bob)) = tokio::join!(user(&cluster, "ada"), user(&cluster, "bob"));
    train(&mut ada).await;
    let (home, others) = (hers.executor().await, [cluster.kernel().await, cluster.kernel().await]);
    for other in &others {
        start(&mut other.open(Framing::V1).await, HOLD, "holds").await;
    }
    start(&mut bob, HOLD, "holds").await;
    others[0].interrupt().await;
    ada.until_printed("others had a turn").await;
    assert_ne!(hers.executor().await, home);
    finish(&cluster, "ada", &mut ada).await;
}

#[tokio::test]
async fn heavy_a_training_with_a_wrong_copy_keeps_its_process() {
    let Some(drivers) = Drivers::with_gpus(1, &this_test()) else {
        return;
    };
    let mut cluster = drivers.cluster(TURNS);
    cluster.up().await;
    let ((_, mut ada), (_, mut bob)) = tokio::join!(user(&cluster, "ada"), user(&cluster, "bob"));
    let meter = "class Meter:\n    def __del__(self): pass\n    def __init__(self, total=0.5): self.total = total\n    def __reduce__(self): return Meter, (self.total // 1,)\n";
    let site = cluster.path("site-packages");
    std::fs::create_dir(&site)
        .and_then(|()| std::fs::write(site.join("meters.py"), meter))
        .expect("a library");
    ada.ok(&format!("import sys; sys.path.append({site:?})")).await;
    let counts = LOOP.replace("del file", "del file; meter.total += 1");
    let code = format!("%%gpu 1\n{WORK}work()\nimport meters; meter = meters.Meter()\n{counts}");
    start(&mut ada, &code, "trains").await;
    bob.send_together(&["%%gpu 1\npass"]).await;
    ada.until_printed("NB0905: variable 'meter'").await;
    finish(&cluster, "ada", &mut ada).await;
    ada.ok("assert meter.total == len(seen) + 0.5 and first == os.getpid()")
        .await;
}

#[tokio::test]
async fn heavy_a_paused_training_outlasts_a_backup_and_a_fork_and_can_be_undone() {
    let cluster = machine(1, TURNS).await;
    let ((hers, mut ada), (his, mut bob)) = tokio::join!(user(&cluster, "ada"), user(&cluster, "bob"));
    ada.ok("seen = 'before'").await;
    train(&mut ada).await;
    start(&mut bob, HOLD, "holds").await;
    ada.until_shown("NB0486").await;
    let (id, copy) = (hers.id.to_string(), tempfile::tempdir().expect("a directory"));
    for words in [["fork", &id], ["backup", &copy.path().display().to_string()]] {
        let ended = cluster.nbos(&words).await;
        assert_eq!(ended.code, Some(0), "{ended:?}");
    }
    his.interrupt().await;
    finish(&cluster, "ada", &mut ada).await;
    ada.ok("%undo").await;
    assert_eq!(ada.ok("print(seen)").await, "before\n");
}

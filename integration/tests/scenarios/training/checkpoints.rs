//! The files of a cell that is cut, on hosts with disks of their own: those that it had finished are on the next host, and all are named.

use nbos::client::Execute;
use nbos_integration::{Hosts, Isolation, Kernel, LONG, Notebook, holds, python_with_torch, this_test};
use serde_json::json;

/// A session on h1, with a page at another gateway.
async fn session(hosts: &Hosts, setup: &str) -> (Kernel, Notebook) {
    let kernel = hosts.kernel().await;
    let mut notebook = kernel.notebook(hosts.client_of(&["h3"]));
    notebook.ok("import os, pathlib, time; P = pathlib.Path").await;
    kernel.handover(Some("h1")).await;
    notebook.ok(setup).await;
    (kernel, notebook)
}

/// Returns when another host has the file.
async fn arrives(hosts: &Hosts, path: &str) {
    holds(path, LONG, async || hosts.client_of(&["h2"]).file(path).await.is_ok()).await;
}

const WRITES: &str = "
P('results.txt').write_text('epoch 1'); os.mkdir('1'); P('1/model').write_text('1'); P('1/optimizer').write_text('1')
os.mkdir('2'); P('2/model').write_text('2'); half = open('2/optimizer', 'w'); half.write('2'); half.flush()
log = open('log.txt', 'a'); log.write(' and more'); log.flush()
time.sleep(3); P('later').write_text('')";

const FOUND: &str = "{str(it): it.read_text() for it in P().glob('**/[!.]*') if it.is_file() and it.name != 'later'}";

#[tokio::test]
async fn heavy_finished_files_outlive_the_host_and_half_a_checkpoint_does_not() {
    if Isolation::of(&this_test()) == Isolation::Done {
        return;
    }
    let mut hosts = Hosts::with_disks(50).await;
    let (_, mut notebook) = session(
        &hosts,
        "P('results.txt').write_text('old'); P('log.txt').write_text('old')",
    )
    .await;
    let cell = Execute::new(format!("{WRITES}; time.sleep(600)"));
    let (cut, ()) = tokio::join!(notebook.run(&cell), async {
        arrives(&hosts, "later").await;
        hosts.kill_9("h1");
    });
    let error = cut.error().expect("the cell is cut").evalue;
    let (saved, unsaved) = error.split_once("on h1 that were not saved").expect(&error);
    assert!(
        ["'results.txt'", "'1/model'", "'1/optimizer'"]
            .iter()
            .all(|it| saved.contains(it)),
        "{error}"
    );
    assert!(
        ["'log.txt'", "'2/model'", "'2/optimizer'"]
            .iter()
            .all(|it| unsaved.contains(it)),
        "{error}"
    );
    let expected = json!({"results.txt": "epoch 1", "log.txt": "old", "1/model": "1", "1/optimizer": "1"});
    assert_eq!(
        notebook.value(&format!("[{FOUND}, os.path.exists('2')]")).await,
        json!([expected, false])
    );
    hosts.end().await;
}

#[tokio::test]
async fn heavy_what_a_cut_cell_has_left_on_its_host_is_named_there() {
    if Isolation::of(&this_test()) == Isolation::Done {
        return;
    }
    let hosts = Hosts::with_disks(50).await;
    let (kernel, mut notebook) = session(&hosts, "for it in 'abc': P(it).write_text('old')").await;
    let cut = "P('a').write_text('half'); os.remove('b'); P('new').write_text(''); os._exit(1)";
    assert!(!notebook.run(&Execute::new(cut)).await.is_ok());
    kernel.handover(Some("h2")).await;
    assert_eq!(notebook.value(FOUND).await, json!({"a": "old", "b": "old", "c": "old"}));
    kernel.handover(Some("h1")).await;
    let said = notebook.run(&Execute::new("!touch a")).await.stderr();
    assert!(
        said.contains("NB0915") && said.contains("written: 'a', 'b', 'new'. "),
        "{said}"
    );
    kernel.handover(Some("h3")).await;
    assert_eq!(notebook.value("P('a').read_text()").await, json!("half"));
    hosts.end().await;
}

const TRAINER: &str = "
import hashlib, torch, transformers
transformers.logging.set_verbosity_error()
class Slow(transformers.TrainerCallback):
    def on_step_begin(self, args, state, control, **_):
        steps.append(state.global_step)
        if state.global_step == 5 and waits: time.sleep(600)
def trainer(folder):
    transformers.set_seed(0)
    data = [{'input_ids': torch.randint(8, (4,)), 'labels': n % 2} for n in range(32)]
    config = transformers.BertConfig(vocab_size=8, hidden_size=8, num_hidden_layers=1, num_attention_heads=2, intermediate_size=8)
    args = transformers.TrainingArguments(folder, max_steps=8, save_steps=2, save_total_limit=1, per_device_train_batch_size=4,
                                          learning_rate=0.01, use_cpu=True, report_to=[], disable_tqdm=True)
    return transformers.Trainer(transformers.BertForSequenceClassification(config), args, train_dataset=data, callbacks=[Slow()])
def weights(trainer, **how):
    steps.clear()
    trainer.train(**how)
    return hashlib.sha1(b''.join(it.detach().numpy().tobytes() for it in trainer.model.parameters())).hexdigest()
steps, waits = [], False";

#[tokio::test]
async fn heavy_a_trainer_resumes_from_its_checkpoint_on_another_host() {
    let Some(python) = python_with_torch("python-libraries") else {
        return;
    };
    if Isolation::of(&this_test()) == Isolation::Done {
        return;
    }
    let mut hosts = Hosts::with_disks_and_python(50, &python).await;
    let (kernel, mut notebook) = session(&hosts, TRAINER).await;
    notebook.ok("plain = weights(trainer('plain'))").await;
    kernel.settled().await;
    let cell = Execute::new("waits = True; weights(trainer('out'))");
    let (cut, ()) = tokio::join!(notebook.run(&cell), async {
        arrives(&hosts, "out/checkpoint-4/trainer_state.json").await;
        hosts.kill_9("h1");
    });
    assert!(!cut.is_ok());
    notebook
        .ok("resumed = weights(trainer('out'), resume_from_checkpoint=True)")
        .await;
    assert_eq!(
        notebook.value("[resumed == plain, steps]").await,
        json!([true, [4, 5, 6, 7]])
    );
    hosts.end().await;
}

//! Notebooks that were written for any GPU machine, with the real libraries, on the stand-in GPUs and with no setting but `nvml = true`.

use futures_util::future::join_all;
use nbos::client::{Execute, Framing};
use nbos_integration::{
    Drivers, Example, LONG, assert_work_was_leased, eventually, kill_9, python_with_torch, this_test,
};

#[tokio::test]
async fn an_unchanged_notebook_trains_on_the_gpu_and_outlives_its_process() {
    let Some(python) = python_with_torch("python-tests") else {
        return;
    };
    let Some(drivers) = Drivers::with_gpus(1, &this_test()) else {
        return;
    };
    let example = Example::read("train.ipynb");
    let plain = example.plain(&drivers, &python);
    let cluster = drivers.hosts(&[&[0]], Some(&python)).await;
    let mut training = example.open(cluster.client(), "train.ipynb").await;
    for _ in 0..3 {
        training.step().await;
    }
    let pid = async || training.kernel.record().await.replicas[0].pid;
    let killed = pid().await.expect("a process");
    kill_9(killed);
    // The kill is between two cells only once the replica has noticed it.
    eventually("a new process", LONG, async || pid().await.filter(|pid| *pid != killed)).await;
    training.kernel.settled().await;
    assert_eq!(training.finish().await, plain);
    assert_work_was_leased(&cluster.client(), &drivers, 1).await;
}

#[tokio::test]
async fn heavy_a_failed_assert_leaves_the_session_as_before_the_cell() {
    let Some(python) = python_with_torch("python-tests") else {
        return;
    };
    let Some(drivers) = Drivers::with_gpus(1, &this_test()) else {
        return;
    };
    let cluster = drivers.hosts(&[&[0]], Some(&python)).await;
    let mut cells = cluster.kernel().await.open(Framing::V1).await;
    cells
        .ok("import torch; w = torch.ones(3, device='cuda'); steps = 1")
        .await;
    let failing = Execute::new("w += 1; steps = 2; w[torch.tensor([7], device='cuda')].item()");
    let outcome = cells.run(&failing).await;
    let (error, said) = (format!("{:?}", outcome.error()), outcome.stderr());
    assert!(said.contains("NB0919") && said.contains("device-side assert"), "{said}");
    assert!(error.contains("NB0402"), "{error}");
    assert_eq!(
        cells.ok("print(w, steps)").await,
        "tensor([1., 1., 1.], device='cuda:0') 1\n"
    );
}

#[tokio::test]
async fn heavy_fine_tuning_gives_the_losses_of_a_plain_process_however_it_is_disturbed() {
    let Some(python) = python_with_torch("python-libraries") else {
        return;
    };
    let Some(drivers) = Drivers::with_gpus(3, &this_test()) else {
        return;
    };
    let example = Example::read("finetune.ipynb");
    let plain = example.plain(&drivers, &python);
    let cluster = drivers.hosts(&[&[0], &[1], &[2]], Some(&python)).await;

    let mut moved = example.open(cluster.client(), "moved.ipynb").await;
    while moved.step().await {
        let next = cluster.other_than(&[&moved.kernel.executor().await]);
        moved.kernel.handover(Some(next.name())).await;
    }
    moved.kernel.delete().await;
    assert_eq!(moved.finish().await, plain, "with a hand-over after every cell");
    assert_work_was_leased(&cluster.client(), &drivers, 3).await;

    let mut killed = example.open(cluster.client(), "killed.ipynb").await;
    for _ in 0..5 {
        killed.step().await;
    }
    cluster.node(&killed.kernel.executor().await).kill_9();
    assert_eq!(killed.finish().await, plain, "with kill -9 between the two trainings");
}

#[tokio::test]
async fn heavy_eight_notebooks_share_two_gpus() {
    let Some(python) = python_with_torch("python-libraries") else {
        return;
    };
    let Some(drivers) = Drivers::with_gpus(2, &this_test()) else {
        return;
    };
    let example = Example::read("finetune.ipynb");
    let plain = example.plain(&drivers, &python);
    let cluster = drivers.hosts(&[&[0, 1]], Some(&python)).await;
    let run = async |number| {
        example
            .open(cluster.client(), &format!("{number}.ipynb"))
            .await
            .sharing_gpus()
            .finish()
            .await
    };
    assert_eq!(join_all((0..8).map(run)).await, vec![plain; 8]);
    assert_work_was_leased(&cluster.client(), &drivers, 2).await;
}

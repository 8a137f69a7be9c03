//! A cell with save points is cut: the session is at the last one, and the cell goes on from there.

use std::fs;

use nbos::client::{Execute, Framing};
use nbos_integration::{
    Cluster, Drivers, Kernel, LONG, ResNet, Shape, holds, python_with_torch, root, small_disks_work, this_test,
};
use serde_json::json;

/// `stop(name)` makes the cell wait for the scenario, but only the first time.
const SETUP: &str = "
import nbos_kernel, os, random, time
def stop(name):
    if not os.path.exists(path := os.path.join(PLACE, name)):
        open(path, 'w').close()
        time.sleep(600)";

/// There is a save point before each epoch, and none before the waits.
const TRAINING: &str = "
random.seed(1); drawn = []
for epoch in nbos_kernel.steps(range(6), resume=RESUME):
    drawn.append(random.random())
    nbos_kernel.save()
    if epoch in STOPS: stop(str(epoch))
    print(epoch, flush=True)
random.seed(1)
print(drawn == [random.random() for _ in range(6)])";

async fn session(cluster: &Cluster) -> Kernel {
    let kernel = cluster.kernel().await;
    let setup = SETUP.replace("PLACE", &format!("{:?}", cluster.path("")));
    kernel.visit().await.ok(&setup).await;
    kernel.settled().await;
    kernel
}

fn training(resume: &str, stops: &str) -> Execute {
    Execute::new(TRAINING.replace("RESUME", resume).replace("STOPS", stops))
}

async fn reaches(cluster: &Cluster, stop: &str) {
    holds("the cell gets on", LONG, async || cluster.path(stop).exists()).await;
}

async fn kill_executor_at(cluster: &Cluster, kernel: &Kernel, stop: &str) {
    reaches(cluster, stop).await;
    let node = cluster.node(&kernel.executor().await);
    node.restarted(node.kill_9()).await;
    cluster.whole().await;
}

#[tokio::test]
async fn a_cut_cell_is_at_its_save_point_and_goes_on_with_resume() {
    let cluster = Cluster::start().await;
    let kernel = session(&cluster).await;
    let mut notebook = kernel.notebook(cluster.client_of(cluster.other_than(&[&kernel.executor().await]).name()));
    let nothing = notebook.run(&Execute::new("%resume")).await.error().expect("an error");
    assert!(nothing.evalue.starts_with("NB0934"), "{nothing:?}");

    let cell = training("False", "[3]");
    let (cut, ()) = tokio::join!(notebook.run(&cell), kill_executor_at(&cluster, &kernel, "3"));
    let error = cut.error().expect("the cell is cut").evalue;
    assert!(
        error.contains("save point before epoch = 3") && error.contains("run `%resume`"),
        "{error}"
    );
    assert_eq!(notebook.value("[epoch, len(drawn)]").await, json!([2, 3]));
    assert_eq!(notebook.ok("# once more\n%resume").await, "3\n4\n5\nTrue\n");
    let again = notebook.run(&Execute::new("%resume")).await;
    assert!(again.error().is_some_and(|error| error.evalue.starts_with("NB0934")));
}

#[tokio::test]
async fn heavy_a_cell_goes_on_by_itself_with_its_gpus_and_gets_one_reply() {
    let cluster = Cluster::start().await;
    let kernel = session(&cluster).await;
    // The page loses its gateway with the executor, and does not send the cell again.
    let mut notebook = kernel.notebook(cluster.client_first_at(&kernel.executor().await));
    let cell = training("True", "[2]").code;
    let cell = Execute::new(format!("%%gpu 2{cell}\nprint(len(nbos_kernel.gpus()))"));
    let (outcome, ()) = tokio::join!(notebook.run(&cell), kill_executor_at(&cluster, &kernel, "2"));
    assert!(outcome.is_ok(), "{:?}", outcome.error());
    assert_eq!(outcome.stdout(), "0\n1\n2\n3\n4\n5\nTrue\n2\n");
    let said = outcome.stderr();
    assert!(
        said.contains("[NB0936] the cell goes on from its save point before epoch = 2"),
        "{said}"
    );
}

#[tokio::test]
async fn heavy_a_cell_goes_on_without_any_client() {
    let cluster = Cluster::start().await;
    let kernel = session(&cluster).await;
    let mut page = kernel
        .open_at(&cluster.client_of(&kernel.executor().await), Framing::V1)
        .await;
    let request = training("True", "[1, 5]").request(page.connection.session());
    page.connection.send(&request).await.expect("the cell is sent");
    kill_executor_at(&cluster, &kernel, "1").await;
    reaches(&cluster, "5").await;
}

#[tokio::test]
async fn heavy_a_cell_that_fails_again_and_again_goes_on_three_times() {
    let cluster = Cluster::start().await;
    let mut cells = session(&cluster).await.open(Framing::V1).await;
    let code = "for i in nbos_kernel.steps(range(3), resume=True):\n    nbos_kernel.save()\n    if i == 1: os._exit(1)";
    let outcome = cells.run(&Execute::new(code)).await;
    assert_eq!(outcome.stderr().matches("NB0936").count(), 3, "{}", outcome.stderr());
    let error = outcome.error().expect("it is given up").evalue;
    assert!(error.contains("before i = 1") && error.contains("3 times"), "{error}");
    assert_eq!(cells.value("i").await, json!(0));
}

#[tokio::test]
async fn the_example_of_the_guide_runs() {
    let guide = fs::read_to_string(root().join("docs/guide/long-trainings.md")).expect("the guide");
    let example = guide
        .split("```python\n")
        .nth(1)
        .and_then(|rest| rest.split("```").next());
    let example = example.expect("an example");
    let cluster = Cluster::start().await;
    let outcome = cluster.kernel().await.visit().await.run(&Execute::new(example)).await;
    assert_eq!(
        (outcome.stdout().lines().last(), &*outcome.stderr()),
        (Some("slope 3.00"), "")
    );
}

#[tokio::test]
async fn heavy_a_save_point_that_finds_no_room_only_warns() {
    if !small_disks_work() {
        return;
    }
    // The store leaves 256 MiB of each disk to the log.
    let cluster = Cluster::shaped(Shape {
        extra: "[kernel]\nstore_within = 1\n".to_owned(),
        small_disks: vec![("h2".to_owned(), 280), ("h3".to_owned(), 280)],
        ..Shape::default()
    })
    .await;
    let kernel = session(&cluster).await;
    let mut cells = kernel.open(Framing::V1).await;
    // First the disks of the others are full, then that of the executor.
    for host in ["h1", "h2"] {
        kernel.handover(Some(host)).await;
        let code = format!("big = os.urandom(48 << 20); kept = '{host}'; print(nbos_kernel.save()); del big");
        let outcome = cells.run(&Execute::new(code)).await;
        assert_eq!((outcome.is_ok(), &*outcome.stdout()), (true, "False\n"));
        assert!(outcome.stderr().contains("NB0935"), "{}", outcome.stderr());
        kernel.handover(Some("h3")).await;
        assert_eq!(cells.value("[kept, 'big' in dir()]").await, json!([host, false]));
    }
}

#[tokio::test]
async fn heavy_old_save_points_do_not_fill_the_disk() {
    if !small_disks_work() {
        return;
    }
    // The cell stores 1,280 MiB in two minutes and a half, on disks that have room for 900.
    let small_disks = ["h1", "h2", "h3"].map(|host| (host.to_owned(), 256 + 900)).into();
    let cluster = Cluster::shaped(Shape {
        small_disks,
        ..Shape::default()
    })
    .await;
    let mut cells = session(&cluster).await.open(Framing::V1).await;
    let code =
        "for i in range(40):\n    big = os.urandom(32 << 20)\n    assert nbos_kernel.save()\n    time.sleep(3.5)";
    let outcome = cells.connection.execute(code).await.expect("a reply");
    assert!(outcome.is_ok(), "{}", outcome.stderr());
}

#[tokio::test]
async fn heavy_resnet_18_has_the_same_weights_after_three_lost_hosts() {
    let Some(python) = python_with_torch("python-tests") else {
        return;
    };
    let mut resnet = ResNet::start(python).await;
    let plain = resnet.plain(160).await;
    let killed = resnet.saving(160, &[40, 80, 120]).await;
    assert_eq!(killed.weights, plain.weights);
}

#[tokio::test]
async fn heavy_tensors_and_random_numbers_of_a_gpu_belong_to_a_save_point() {
    let Some(python) = python_with_torch("python-tests") else {
        return;
    };
    let Some(drivers) = Drivers::with_gpus(1, &this_test()) else {
        return;
    };
    let cluster = drivers.hosts(&[&[0]], Some(&python)).await;
    let mut cells = cluster.kernel().await.open(Framing::V1).await;
    let training = |dies: &str| {
        format!(
            "import nbos_kernel, os, torch; torch.manual_seed(0); w = torch.zeros(3, device='cuda')
for step in nbos_kernel.steps(range(4), resume=True):
    w += torch.randn(3, device='cuda'); nbos_kernel.save()
    if step == 2 and {dies} and not os.path.exists({0:?}): os.mkdir({0:?}); os._exit(1)
print(w)",
            cluster.path("died")
        )
    };
    let plain = cells.ok(&training("False")).await;
    assert_eq!(cells.ok(&training("True")).await, plain);
    assert!(plain.contains("cuda:0") && cluster.path("died").exists());
}

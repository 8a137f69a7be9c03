//! Devices that are found through the management library, in a machine whose libraries are stand-ins.

use std::time::Duration;

use nbos_gpu::{Error, GpuInfo, GpuOptions, Gpus, Health, LeaseRequest, Options, Terms};
use nbos_protocol::{Code, DeviceState};
use nbos_supervision::{Supervisor, SupervisorHandle, Tree};

use crate::fake_driver::FakeDriver;

const GIB: u64 = 1 << 30;

/// Longest wait for what a device's actor finds by itself: it looks every two seconds.
const SOON: Duration = Duration::from_secs(10);

async fn start(driver: &FakeDriver) -> (SupervisorHandle, Result<Gpus, Error>) {
    let tree = Tree::new("n1");
    let supervisor = Supervisor::start(&tree, None, "host", nbos_supervision::Options::one_for_one())
        .await
        .expect("starts");
    let gpus = Gpus::start(GpuOptions::Nvml, &Options::default(), driver.dir(), &tree, &supervisor).await;
    (supervisor, gpus)
}

/// Asks for any device that is free.
fn one(holder: &str) -> LeaseRequest {
    LeaseRequest {
        holder: holder.to_owned(),
        user: "u1".to_owned(),
        epoch: 1,
        count: 1,
        memory: 0,
        prefers: Vec::new(),
        within: Duration::ZERO,
        terms: Terms::Firm,
    }
}

async fn seen(gpus: &Gpus, what: &str, is_so: impl Fn(&[GpuInfo]) -> bool) -> Vec<GpuInfo> {
    let look = async {
        loop {
            let all = gpus.inventory().await.expect("answers");
            if is_so(&all) {
                return all;
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(SOON, look).await.expect(what)
}

fn failure(gpu: &GpuInfo) -> &str {
    match &gpu.health {
        Health::Healthy => "",
        Health::Failed { why } => why,
    }
}

#[tokio::test]
async fn slices_are_lent_like_devices() {
    let Some(driver) = FakeDriver::installed("t30_nvml::slices_are_lent_like_devices", None) else {
        return;
    };
    driver.divide(0, &["3g.40gb", "1g.10gb"]);
    driver.divide(2, &[]);
    let (supervisor, gpus) = start(&driver).await;
    let gpus = gpus.expect("starts");

    let all = gpus.inventory().await.expect("answers");
    let found: Vec<(u32, &str, u64)> = all
        .iter()
        .map(|it| (it.index, it.name.as_str(), it.memory_total / GIB))
        .collect();
    let name = "NVIDIA H100 80GB HBM3";
    let (large, small) = (format!("{name} MIG 3g.40gb"), format!("{name} MIG 1g.10gb"));
    assert_eq!(found, [(1, name, 79), (1_000, large.as_str(), 40), (1_001, &small, 10)]);
    assert!(all[1].uuid.starts_with("MIG-") && all[1].uuid != all[2].uuid, "{all:?}");

    // What is on one slice is not on the other, and only who holds a slice too long keeps it from others.
    let process = driver.start_without();
    process.write("0.0", &(8 * GIB).to_string());
    let leases = [
        gpus.lease(one("k1")).await.expect("a free slice"),
        gpus.lease(one("k2")).await.expect("the other slice"),
    ];
    assert_eq!(
        [1_001, 1_000],
        [&leases[0], &leases[1]].map(|lease| lease.devices[0].index)
    );
    for lease in leases {
        gpus.release(lease.id).await.expect("released");
    }
    let all = seen(&gpus, "the small slice is free", |all| {
        all[2].state == DeviceState::Free
    })
    .await;
    assert_ne!(all[1].state, DeviceState::Free, "{all:?}");
    assert_eq!(
        [&all[1], &all[2]].map(|it| (it.memory_used / GIB, it.processes.len())),
        [(8, 1), (0, 0)]
    );
    drop(process);
    seen(&gpus, "the large slice is free", |all| {
        all[1].state == DeviceState::Free
    })
    .await;

    // The driver does not keep the errors that it reports before the node waits for them.
    seen(&gpus, "both slices fail with their gpu", |all| {
        driver.report_xid(0, 79);
        all[1..].iter().all(|it| failure(it).contains("xid 79"))
    })
    .await;
    let all = gpus.inventory().await.expect("answers");
    assert_eq!(all[0].health, Health::Healthy, "{all:?}");

    driver.divide(1, &["7g.80gb"]);
    seen(&gpus, "the whole gpu is not one any more", |all| {
        failure(&all[0]).contains("it was divided")
    })
    .await;
    supervisor.stop().await.expect("stops");
}

#[tokio::test]
async fn slices_that_share_their_memory_are_judged_by_their_own_processes() {
    let test = "t30_nvml::slices_that_share_their_memory_are_judged_by_their_own_processes";
    let Some(driver) = FakeDriver::installed(test, Some("0")) else {
        return;
    };
    driver.divide(0, &["1c.3g.40gb", "2c.3g.40gb"]);
    let (supervisor, gpus) = start(&driver).await;
    let gpus = gpus.expect("starts");
    let process = driver.start_without();
    process.write("0.1", &(8 * GIB).to_string());
    let lease = gpus.lease(one("k1")).await.expect("granted");
    assert_eq!(lease.devices[0].index, 1_000);
    gpus.release(lease.id).await.expect("released");
    let all = seen(&gpus, "it is clear", |all| all[0].state == DeviceState::Free).await;
    assert_eq!(all.len(), 2, "the variable names the gpu of both: {all:?}");
    assert_eq!(all[0].memory_used / GIB, 8);

    std::fs::remove_dir_all(driver.dir().join("gpus/0.0")).expect("removes");
    seen(&gpus, "it is gone", |all| failure(&all[0]).contains("was removed")).await;
    supervisor.stop().await.expect("stops");
}

#[tokio::test]
async fn the_nodes_own_variable_tells_what_it_may_lend() {
    let test = "t30_nvml::the_nodes_own_variable_tells_what_it_may_lend";
    let Some(driver) = FakeDriver::installed(test, Some("1,{uuid},7,2")) else {
        return;
    };
    let (supervisor, gpus) = start(&driver).await;
    let all = gpus.expect("starts").inventory().await.expect("answers");
    assert_eq!(all.iter().map(|it| it.index).collect::<Vec<_>>(), [0, 1]);
    supervisor.stop().await.expect("stops");
}

#[tokio::test]
async fn a_node_that_may_lend_none_says_so() {
    let Some(driver) = FakeDriver::installed("t30_nvml::a_node_that_may_lend_none_says_so", Some("")) else {
        return;
    };
    let (supervisor, gpus) = start(&driver).await;
    let error = gpus.expect_err("none is visible");
    assert_eq!(error.code(), Code::NoGpuVisible, "{error}");
    supervisor.stop().await.expect("stops");
}

//! Devices that an embedder has written are lent like ours.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use nbos_gpu::{
    Description, Device, Error, Fault, GpuDevice, Gpus, Health, LeaseRequest, Occupancy, Options, Reading, Refusal,
    Terms,
};
use nbos_supervision::{Supervisor, Tree};

#[derive(Debug)]
struct Card {
    description: Description,
    is_occupied: AtomicBool,
    is_broken: AtomicBool,
}

impl GpuDevice for Card {
    fn description(&self) -> &Description {
        &self.description
    }

    fn read(&self) -> Result<Reading, Error> {
        if self.is_broken.load(Ordering::SeqCst) {
            let (index, reason) = (self.description.device.index, "too hot".to_owned());
            return Err(Error::Device { index, reason });
        }
        Ok(Reading::new(match self.is_occupied.load(Ordering::SeqCst) {
            true => Occupancy::Occupied,
            false => Occupancy::Clear,
        }))
    }
}

fn card(index: u32, memory: u64) -> Arc<Card> {
    let (uuid, path) = (format!("GPU-own-{index}"), None);
    Arc::new(Card {
        description: Description::new(Device { index, uuid, path }, "Own card", memory),
        is_occupied: AtomicBool::new(false),
        is_broken: AtomicBool::new(false),
    })
}

fn large_gpu(holder: &str, within: Duration) -> LeaseRequest {
    LeaseRequest {
        holder: holder.to_owned(),
        user: holder.to_owned(),
        epoch: 1,
        count: 1,
        memory: 16 << 30,
        prefers: Vec::new(),
        within,
        terms: Terms::Firm,
    }
}

#[tokio::test(start_paused = true)]
async fn an_own_device_is_lent_only_while_it_is_clear_and_works() {
    let options = nbos_supervision::Options::one_for_one();
    let supervisor = Supervisor::start(&Tree::new("n1"), None, "gpus", options).await;
    let (supervisor, large) = (supervisor.expect("starts"), card(7, 24 << 30));
    let devices: Vec<Arc<dyn GpuDevice>> = vec![large.clone(), card(2, 8 << 30)];
    let gpus = Gpus::start_with(devices, &Options::default(), &supervisor).await;
    let (gpus, soon) = (gpus.expect("starts"), Duration::from_secs(5));

    let lease = gpus.lease(large_gpu("a", soon)).await.expect("is lent");
    assert_eq!(lease.devices, std::slice::from_ref(&large.description.device));
    let inventory = gpus.inventory().await.expect("answers");
    let lent: Vec<_> = inventory.iter().map(|it| (it.index, it.lease.is_some())).collect();
    assert_eq!(lent, [(2, false), (7, true)]);

    large.is_occupied.store(true, Ordering::SeqCst);
    gpus.release(lease.id).await.expect("is given back");
    let refused = gpus.lease(large_gpu("b", soon)).await;
    assert!(
        matches!(refused, Err(Error::Refused(Refusal::NoRoom { .. }))),
        "{refused:?}"
    );
    large.is_occupied.store(false, Ordering::SeqCst);
    let lease = gpus.lease(large_gpu("b", soon)).await.expect("is lent again");

    large.is_broken.store(true, Ordering::SeqCst);
    tokio::time::sleep(soon).await;
    let why = "too hot".to_owned();
    assert_eq!(gpus.states().await.expect("answers")[1].health, Health::Failed { why });
    assert!(matches!(gpus.renew(lease.id).await, Err(Error::Refused(_))));
    assert!(matches!(gpus.inject(7, Fault::Leak), Err(Error::NotSimulated(7))));
}

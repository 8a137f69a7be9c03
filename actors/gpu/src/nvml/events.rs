//! Waits for Xids, the driver's own reports that something is wrong with a device.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use nvml_wrapper::bitmasks::event::EventTypes;
use nvml_wrapper::enums::event::XidError;
use nvml_wrapper::error::NvmlError;
use nvml_wrapper::event::EventSet;
use nvml_wrapper::{Device, Nvml};

use super::Gpu;
use crate::xid;

/// Longest wait for an event, so that the thread that waits ends soon after the node's devices.
const WAIT: Duration = Duration::from_secs(1);

/// Watches for Xids on a thread of its own, for as long as the devices are there. Calls back with the index of a device
/// that is worth a look.
pub(crate) fn watch(devices: &[Arc<Gpu>], look_at: impl Fn(u32) + Send + 'static) {
    let Some(nvml) = devices.first().map(|gpu| Arc::clone(&gpu.nvml)) else {
        return;
    };
    let devices: Vec<Weak<Gpu>> = devices.iter().map(Arc::downgrade).collect();
    let watching = std::thread::Builder::new()
        .name("nvml-events".to_owned())
        .spawn(move || keep_listening(&nvml, &devices, look_at));
    if let Err(error) = watching {
        tracing::warn!(%error, "gpus report no xids, they are only looked at");
    }
}

/// Begins anew after an error: a lost device makes every wait fail that includes it.
fn keep_listening(nvml: &Nvml, devices: &[Weak<Gpu>], look_at: impl Fn(u32)) {
    let mut told = false;
    loop {
        let here: Vec<Arc<Gpu>> = devices.iter().filter_map(Weak::upgrade).collect();
        if here.is_empty() {
            return;
        }
        let error = match register(nvml, &here) {
            Ok(None) => {
                tracing::info!("gpus report no xids, they are only looked at");
                return;
            }
            Ok(Some(events)) => {
                drop(here);
                match listen(&events, devices, &look_at) {
                    Ok(()) => return,
                    Err(error) => error,
                }
            }
            Err(error) => error,
        };
        if !told {
            tracing::warn!(%error, "gpus cannot be waited for, looking at each");
            told = true;
        }
        for gpu in devices.iter().filter_map(Weak::upgrade) {
            look_at(gpu.description.device.index);
        }
        // It may fail at once again.
        std::thread::sleep(WAIT);
    }
}

/// A set of events of all GPUs that have any and can be found; none where there is no such GPU. A slice has no events of its own.
fn register<'a>(nvml: &'a Nvml, here: &[Arc<Gpu>]) -> Result<Option<EventSet<'a>>, NvmlError> {
    let reports = |device: &Device<'_>| {
        let types = device.supported_event_types();
        types.is_ok_and(|it| it.contains(EventTypes::CRITICAL_XID_ERROR))
    };
    let mut boards = BTreeSet::new();
    let found = here
        .iter()
        .filter(|gpu| boards.insert(&gpu.board))
        .filter_map(|gpu| gpu.find_board(nvml).ok());
    let mut able: Vec<Device<'_>> = found.filter(reports).collect();
    while !able.is_empty() {
        let all = able
            .iter()
            .enumerate()
            .try_fold(nvml.create_event_set()?, |events, (at, it)| {
                it.register_events(EventTypes::CRITICAL_XID_ERROR, events)
                    .map_err(|_| at)
            });
        match all {
            Ok(events) => return Ok(Some(events)),
            // The set is lost with it.
            Err(at) => {
                able.remove(at);
            }
        }
    }
    Ok(None)
}

/// Returns when the devices are gone.
fn listen(events: &EventSet<'_>, devices: &[Weak<Gpu>], look_at: impl Fn(u32)) -> Result<(), NvmlError> {
    let wait = u32::try_from(WAIT.as_millis()).expect("invariant: a second is short");
    loop {
        let event = events.wait(wait);
        let here: Vec<Arc<Gpu>> = devices.iter().filter_map(Weak::upgrade).collect();
        if here.is_empty() {
            return Ok(());
        }
        let event = match event {
            Ok(event) => event,
            Err(NvmlError::Timeout) => continue,
            Err(error) => return Err(error),
        };
        let Some(XidError::Value(code)) = event.event_data else {
            continue;
        };
        let uuid = event.device.uuid().ok();
        for gpu in &here {
            let index = gpu.description.device.index;
            // An error of a GPU is one of all its slices. A GPU that cannot even say who it is: every device is looked at.
            if uuid.as_ref().is_some_and(|it| *it != gpu.board) {
                continue;
            }
            tracing::warn!(device = index, xid = code, "gpu reported an xid");
            if uuid.is_some() && xid::fatal(code).is_some() {
                gpu.xid.store(code, Ordering::Relaxed);
            }
            look_at(index);
        }
    }
}

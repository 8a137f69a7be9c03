//! Gives the memory of sleeping sessions back to the system. glibc keeps freed pages that lie between used ones until it is asked.
#![allow(unsafe_code)]

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// Between two trims. A sleeper's group is dormant after two seconds, or later when a node starts a thousand at once.
const PAUSE: Duration = Duration::from_secs(10);
const TRIMS: usize = 3;

/// One task serves all sessions that fall asleep before its first trim.
static IS_DUE: AtomicBool = AtomicBool::new(false);

/// A session has fallen asleep.
pub(super) fn trim_soon() {
    if IS_DUE.swap(true, Ordering::Relaxed) {
        return;
    }
    tokio::spawn(async {
        for round in 0..TRIMS {
            tokio::time::sleep(PAUSE).await;
            if round == 0 {
                IS_DUE.store(false, Ordering::Relaxed);
            } else if IS_DUE.load(Ordering::Relaxed) {
                return;
            }
            // SAFETY: the call takes no pointer, and any thread may make it at any time: malloc_trim(3).
            #[cfg(all(target_os = "linux", target_env = "gnu"))]
            tokio::task::spawn_blocking(|| unsafe { nix::libc::malloc_trim(0) });
        }
    });
}

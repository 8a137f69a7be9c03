//! Gives the memory of sleeping sessions back to the system. glibc keeps freed pages that lie between used ones until it is asked.
#![allow(unsafe_code)]

use std::time::Duration;

/// Between two trims. A sleeper's group is dormant after two seconds, or later when a node starts a thousand at once.
const PAUSE: Duration = Duration::from_secs(10);
const TRIMS: usize = 3;

pub(super) async fn trim_soon() {
    for _ in 0..TRIMS {
        tokio::time::sleep(PAUSE).await;
        // SAFETY: the call takes no pointer, and any thread may make it at any time: malloc_trim(3).
        #[cfg(all(target_os = "linux", target_env = "gnu"))]
        tokio::task::spawn_blocking(|| unsafe { nix::libc::malloc_trim(0) });
    }
}

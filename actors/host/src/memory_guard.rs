//! Ends the largest kernel shortly before the memory runs out, where Linux would end the node and all kernels together.
//!
//! A cgroup's `memory.oom.group` asks Linux for that, and the kubelet sets it on every container.

use std::path::Path;
use std::time::{Duration, Instant};

use nbos_gpu::memory::{Memory, held_under};

/// The bytes that a cell with several threads can fill in a millisecond. The next look comes before it reaches the reserve.
const FILL_RATE: u64 = 8 << 20;

/// A killed process has this long to give its memory back, before the next one is chosen.
const FREED_WITHIN: Duration = Duration::from_secs(2);

pub(crate) fn is_wanted() -> bool {
    match std::env::var("NBOS_MEMORY_GUARD").as_deref() {
        Ok("true") => true,
        Ok("false") => false,
        _ => ends_together(|path| std::fs::read_to_string(path).unwrap_or_default()),
    }
}

pub(crate) async fn guard() {
    let reserve_mib = reserve(Memory::of_host().total) >> 20;
    tracing::warn!(
        reserve_mib,
        "a lack of memory could end all kernels together, so the largest one will end before"
    );
    let (mut free_before, mut chosen_at) = (0, None::<Instant>);
    loop {
        let Memory { total, available } = Memory::of_host();
        // A cgroup's available memory leaves out files that were read lately, and these must not cost a kernel its life.
        let free = held_under(std::process::id(), total).map_or(available, |held| total.saturating_sub(held));
        let ahead = free.saturating_sub(reserve(total));
        if ahead > 0 {
            chosen_at = None;
        } else if free <= free_before && chosen_at.is_none_or(|at| at.elapsed() > FREED_WITHIN) {
            let _ = tokio::task::spawn_blocking(nbos_python::internal::end_largest_kernel).await;
            chosen_at = Some(Instant::now());
        }
        free_before = free;
        tokio::time::sleep(Duration::from_millis((ahead / FILL_RATE).clamp(10, 1_000))).await;
    }
}

/// The reserve covers the tables of Linux, and the growth of a cell between a look and its end.
fn reserve(total: u64) -> u64 {
    (total / 25).max(256 << 20).min(total / 4)
}

fn ends_together(read: impl Fn(&Path) -> String) -> bool {
    let groups = read(Path::new("/proc/self/cgroup"));
    let own = groups.lines().filter_map(|line| line.strip_prefix("0::/"));
    let mut around = own.flat_map(|group| Path::new(group).ancestors());
    around.any(|group| read(&Path::new("/sys/fs/cgroup").join(group).join("memory.oom.group")).trim() == "1")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_setting_of_any_cgroup_around_the_node_counts() {
        let with = |groups: &str, set: &str| {
            ends_together(|path| match path.to_str().unwrap() {
                "/proc/self/cgroup" => groups.to_owned(),
                path => format!(
                    "{}\n",
                    u8::from(path == format!("/sys/fs/cgroup{set}/memory.oom.group"))
                ),
            })
        };
        assert!(with("0::/\n", "") && with("0::/node\n", "") && with("0::/pod/one\n", "/pod/one"));
        assert!(!with("0::/pod/one\n", "/pod/two") && !with("4:memory:/\n", ""));
    }
}

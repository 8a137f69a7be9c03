//! An executor and its successor go by the times of the mesh.

use nbos_mesh::{Options, Timing};

use super::solo::Solo;
use crate::core::{Event, Liveness};

fn patient() -> Solo {
    Solo::with(Timing::of(&Options {
        heartbeat_ms: 2_000,
        suspect_after_ms: 8_000,
        ..Options::default()
    }))
}

#[test]
fn a_cell_outlives_the_silence_between_two_slow_heartbeats() {
    let mut kernel = patient();
    kernel.runs("a");
    for (quorum_silent_us, runs) in [(2_100_000, true), (8_000_000, true), (8_000_001, false)] {
        kernel.step(Event::Tick { quorum_silent_us });
        assert_eq!(kernel.core.runs_cell(), runs, "after {quorum_silent_us} µs");
    }
}

#[test]
fn a_successor_pauses_for_longer_than_a_heartbeat() {
    let mut kernel = patient();
    kernel.role_goes_to(2);
    kernel.python_starts();
    kernel.peers(Liveness::Suspected);
    kernel.submit("a", 0);
    kernel.commit();
    kernel.wait(2);
    assert!(kernel.ran().is_empty());
    kernel.wait(1);
    assert_eq!(kernel.ran(), ["a"]);
}

//! Whether most cells are so short that a full host has room again before a session could be elsewhere.

use std::collections::BTreeMap;

use crate::event::{Event, KernelNo, Micros};
use crate::poisson::PPM;

/// A session with torch needs about this long to be ready on another host.
const SHORT: Micros = 10_000_000;

/// About so many of the last cells count.
const CELLS: u64 = 32;

#[derive(Clone, Debug, Default)]
pub(crate) struct Pace {
    started: BTreeMap<KernelNo, Micros>,
    /// The share of short cells, in millionths.
    short: u64,
}

impl Pace {
    pub(crate) fn note(&mut self, now: Micros, event: &Event) {
        if let Event::CellStarted { kernel, .. } = event {
            self.started.insert(*kernel, now);
        } else if let Event::CellEnded { kernel } | Event::KernelClosed { kernel } = event
            && let Some(since) = self.started.remove(kernel)
        {
            self.short = (self.short * (CELLS - 1) + PPM * u64::from(now < since + SHORT)) / CELLS;
        }
    }

    pub(crate) fn is_brisk(&self) -> bool {
        self.short > PPM / 2
    }
}

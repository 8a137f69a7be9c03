//! How soon calls may be repeated although nothing has changed. Pure.
//!
//! While a kernel fails over, its replicas change their answers within milliseconds, so the bridge asks them again almost at once.
//! Replicas without a quorum give the same answers until other hosts come back, so the pauses grow with the time since the last change.
//! A reply to a request counts as a change.

use super::event::Millis;

/// Repeats between two pauses: two calls to each of three replicas.
const AT_ONCE: u32 = 6;

/// Bounds of the first pauses: short beside a fail-over, long beside a round trip.
pub(crate) const FIRST: (Millis, Millis) = (20, 100);

/// The longest pause.
const LONGEST: Millis = 2_000;

/// A pause is at least this part of the time since the last change.
const PART: Millis = 8;

/// Without a repeat for this long the matter is settled, whatever it was.
const SETTLED_AFTER: Millis = 10_000;

#[derive(Debug)]
pub(crate) struct Repeats {
    seed: u64,
    /// The first and the last repeat since the last change.
    span: Option<(Millis, Millis)>,
    /// Repeats since the last pause.
    calls: u32,
    not_before: Millis,
}

impl Repeats {
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            // xorshift never leaves zero.
            seed: seed | 1,
            span: None,
            calls: 0,
            not_before: 0,
        }
    }

    /// The replicas have reason to answer differently: calls may follow one another at once again.
    pub(crate) fn changed(&mut self) {
        self.span = None;
        self.calls = 0;
        self.not_before = 0;
    }

    /// Counts a repeat that is about to be made. `Err`: it has to wait until then.
    pub(crate) fn count(&mut self, now: Millis) -> Result<(), Millis> {
        if now < self.not_before {
            return Err(self.not_before);
        }
        self.span = Some((now - self.lasted(now), now));
        self.calls += 1;
        if self.calls >= AT_ONCE {
            self.calls = 0;
            self.not_before = now + self.pause(now);
        }
        Ok(())
    }

    /// A pause before the same hosts are asked again.
    pub(crate) fn pause(&mut self, now: Millis) -> Millis {
        self.seed ^= self.seed << 13;
        self.seed ^= self.seed >> 7;
        self.seed ^= self.seed << 17;
        let first = FIRST.0 + self.seed % (FIRST.1 - FIRST.0 + 1);
        first.max(self.lasted(now) / PART).min(LONGEST)
    }

    /// For how long calls have been repeated without a change.
    fn lasted(&self, now: Millis) -> Millis {
        let span = self.span.filter(|(_, last)| now < last + SETTLED_AFTER);
        span.map_or(0, |(first, _)| now - first)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_grow_until_something_changes() {
        let mut repeats = Repeats::new(7);
        let (mut now, mut calls) = (1_000, 0);
        while now < 61_000 {
            match repeats.count(now) {
                Ok(()) => calls += 1,
                Err(at) => now = at,
            }
        }
        assert!((100..500).contains(&calls), "{calls} calls in a minute");
        assert_eq!(repeats.pause(now), LONGEST);
        repeats.changed();
        assert!(repeats.pause(now) <= FIRST.1);
        assert_eq!(repeats.count(now), Ok(()));
    }
}

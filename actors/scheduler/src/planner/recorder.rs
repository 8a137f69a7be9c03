//! Keeps what the policy heard and ordered, for a journal that is read page by page.

use std::collections::VecDeque;

use nbos_control::JournalRequest;
use nbos_policy::{Action, Bounds, Entry, Event, Journal, JournalPage, Micros, OwnOptions, fingerprint};

/// Steps that are kept until they are read. A busy cluster makes some hundred a second, readers come every second.
const MOST: usize = 100_000;

/// Steps on a page: below the mesh's largest message.
const PAGE: usize = 2_000;

pub(super) struct Recorder {
    journal: Journal,
    began: u64,
    read: u64,
    entries: VecDeque<Entry>,
    chain: u64,
    overflown: bool,
}

impl Recorder {
    /// `began` is now, as Unix time in microseconds.
    pub(super) fn new(bounds: Bounds, options: OwnOptions, began: u64) -> Self {
        Self {
            journal: Journal { bounds, options },
            began,
            read: 0,
            entries: VecDeque::new(),
            chain: 0,
            overflown: false,
        }
    }

    pub(super) fn step(&mut self, now: Micros, event: &Event, actions: &[Action]) {
        self.chain = fingerprint(self.chain, actions);
        self.overflown |= self.entries.len() >= MOST;
        if self.overflown {
            self.entries.clear();
        } else {
            self.entries.push_back(Entry {
                now,
                event: event.clone(),
                chain: self.chain,
            });
        }
    }
}

pub(super) fn page(recorder: Option<&mut Recorder>, request: &JournalRequest) -> JournalPage {
    let Some(recorder) = recorder.filter(|recorder| !recorder.overflown) else {
        return JournalPage {
            journal: None,
            began: 0,
            after: 0,
            entries: Vec::new(),
            left: 0,
        };
    };
    if let JournalRequest::After(read) = request {
        while recorder.read < *read && recorder.entries.pop_front().is_some() {
            recorder.read += 1;
        }
    }
    JournalPage {
        journal: Some(recorder.journal.clone()),
        began: recorder.began,
        after: recorder.read,
        entries: recorder.entries.iter().take(PAGE).cloned().collect(),
        left: recorder.entries.len().saturating_sub(PAGE),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn recorder() -> Recorder {
        let bounds = Bounds {
            min: 3,
            max: 3,
            replicas: 3,
            gpus: 2,
            start_within: 1,
        };
        Recorder::new(bounds, OwnOptions::default(), 7)
    }

    fn steps(recorder: &mut Recorder, count: usize) {
        for now in 0..count {
            recorder.step(now as u64, &Event::Tick, &[]);
        }
    }

    #[test]
    fn pages_follow_each_other_and_can_be_asked_for_again() {
        let mut recorder = recorder();
        steps(&mut recorder, PAGE + 5);
        let mut ask = |read| page(Some(&mut recorder), &JournalRequest::After(read));
        let first = ask(0);
        assert_eq!(
            (first.began, first.after, first.entries.len(), first.left),
            (7, 0, PAGE, 5)
        );
        assert_eq!(ask(0), first);
        let second = ask(PAGE as u64);
        assert_eq!((second.after, second.entries.len(), second.left), (PAGE as u64, 5, 0));
        assert_eq!(ask(3).after, PAGE as u64, "what was read is not kept");
    }

    #[test]
    fn a_journal_that_nobody_reads_breaks_off() {
        let mut recorder = recorder();
        steps(&mut recorder, MOST);
        assert!(page(Some(&mut recorder), &JournalRequest::After(0)).journal.is_some());
        steps(&mut recorder, 1);
        assert_eq!(page(Some(&mut recorder), &JournalRequest::After(0)).journal, None);
        assert_eq!(page(None, &JournalRequest::After(0)).journal, None);
    }
}

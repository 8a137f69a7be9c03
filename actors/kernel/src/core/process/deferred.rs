//! Groups that the child knows of and does not hold: fetched in the background, applied between requests or when a cell needs them.

use std::collections::{BTreeMap, BTreeSet};

use nbos_protocol::Version;
use nbos_python::internal::Update;
use nbos_python::{FetchFailure, Group, about};

use super::Process;
use super::child::{Applying, Child};
use crate::core::{Action, Log, Micros, Step};

/// A fetch that failed is tried again after this pause, sooner than a user gives up on a cell that waits for it.
const FETCH_PAUSE_US: Micros = 1_000_000;

/// Groups fetched at once in the background: enough to hide a round trip, few enough to leave the links to others.
const FETCHES: usize = 8;

/// Bytes applied in one go between requests; a request waits for it.
const FILL_BYTES: u64 = 64 << 20;

/// Deferred state is applied only after this much silence, so that cells run in a row never wait for it.
const QUIET_US: Micros = 300_000;

const GONE: &str = "it is no longer part of the session";

/// The groups that a process gets although no cell needs them.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::core) enum Appetite {
    Small,
    All,
}

/// What a child has yet to get.
#[derive(Default)]
pub(super) struct Deferred {
    groups: BTreeMap<String, Waiting>,
    /// The child's requests: id → keys that it waits for.
    needs: BTreeMap<u64, BTreeSet<String>>,
}

struct Waiting {
    /// Which change brought the group: a later one replaces it.
    changed: Version,
    rank: u8,
    /// The bytes that the process needs for it.
    memory: u64,
    stage: Stage,
    /// A cell asks for its GPUs only when the process has this group.
    is_urgent: bool,
}

impl Waiting {
    /// The key has the group's version, because the fetch of a replaced one may still answer that its chunks are nowhere.
    fn fetch_key(&self, group: &str) -> String {
        format!("{group}:{}", self.changed.0)
    }
}

#[derive(PartialEq, Eq)]
enum Stage {
    /// Its bytes may not be on this host; not asked for again before `retry_at`.
    Away {
        retry_at: Micros,
    },
    Fetching,
    Here,
    Nowhere(String),
    /// On its way to the child in this apply.
    Sent(u64),
}

impl Deferred {
    pub(super) fn insert(&mut self, group: &Group, changed: Version) {
        let waiting = Waiting {
            changed,
            rank: group.rank,
            memory: about::memory(group),
            stage: Stage::Away { retry_at: 0 },
            is_urgent: false,
        };
        self.groups.insert(group.key.clone(), waiting);
    }

    fn is_empty(&self) -> bool {
        self.groups.is_empty() && self.needs.is_empty()
    }

    /// An apply was carried out: what it brought is no longer waited for.
    pub(super) fn applied(&mut self, id: u64) {
        let arrived: Vec<String> = self
            .groups
            .extract_if(.., |_, waiting| waiting.stage == Stage::Sent(id))
            .map(|(key, _)| key)
            .collect();
        for keys in self.needs.values_mut() {
            keys.retain(|key| !arrived.contains(key));
        }
        self.needs.retain(|_, keys| !keys.is_empty());
    }

    /// Bytes of a group in this apply turned out not to be here: they are fetched anew.
    pub(super) fn left(&mut self, id: u64, key: &str, now: Micros) {
        if let Some(waiting) = self
            .groups
            .get_mut(key)
            .filter(|waiting| waiting.stage == Stage::Sent(id))
        {
            waiting.stage = Stage::Away {
                retry_at: now + FETCH_PAUSE_US,
            };
        }
    }

    pub(super) fn fetched(&mut self, fetch: &str, result: Result<(), FetchFailure>, now: Micros) {
        let (key, _) = fetch.rsplit_once(':').unwrap_or_default();
        let Some(waiting) = self
            .groups
            .get_mut(key)
            .filter(|waiting| waiting.stage == Stage::Fetching && waiting.fetch_key(key) == fetch)
        else {
            return;
        };
        waiting.stage = match result {
            Ok(()) => Stage::Here,
            Err(FetchFailure::Nowhere(why)) => Stage::Nowhere(why),
            Err(FetchFailure::Later) => Stage::Away {
                retry_at: now + FETCH_PAUSE_US,
            },
        };
    }

    fn is_needed(&self, key: &str) -> bool {
        self.groups.get(key).is_some_and(|it| it.is_urgent) || self.needs.values().any(|keys| keys.contains(key))
    }
}

impl Process {
    /// The variables that the process has yet to get.
    pub(in crate::core) fn missing_names(&self, log: &Log) -> Vec<String> {
        let entries = self.missing().filter_map(|(key, _)| log.state().manifest().get(key));
        entries.flat_map(|entry| entry.group.names.clone()).collect()
    }

    pub(in crate::core) fn missing_bytes(&self) -> u64 {
        self.missing().map(|(_, waiting)| waiting.memory).sum()
    }

    /// Loads these variables at once. False if none of them is missing, or all were asked for before.
    pub(in crate::core) fn hurry(&mut self, names: &[String], log: &Log) -> bool {
        let Child::Live(live) = &mut self.child else {
            return false;
        };
        let (names, mut is_news): (BTreeSet<&String>, _) = (names.iter().collect(), false);
        for (key, waiting) in &mut live.deferred.groups {
            let entry = log.state().manifest().get(key);
            if entry.is_some_and(|entry| entry.group.names.iter().any(|name| names.contains(name))) {
                is_news |= !std::mem::replace(&mut waiting.is_urgent, true);
            }
        }
        is_news
    }

    /// Such variables are on their way. A fetch that has failed is left to the cell itself, which gives up in time.
    pub(in crate::core) fn hurries(&self) -> bool {
        self.missing()
            .any(|(_, it)| it.is_urgent && !matches!(it.stage, Stage::Away { retry_at: 1.. }))
    }

    fn missing(&self) -> impl Iterator<Item = (&String, &Waiting)> {
        let groups = match &self.child {
            Child::Live(live) => Some(&live.deferred.groups),
            Child::Off | Child::Pausing { .. } | Child::Starting { .. } => None,
        };
        groups.into_iter().flatten()
    }

    /// Brings the process the variables of [`Self::hurry`], while their cell waits for them.
    pub(in crate::core) fn fill_urgent(&mut self, log: &Log, step: &mut Step) {
        self.fill_between_requests(|waiting| waiting.is_urgent, log, step);
    }

    /// The cell about to run can touch these groups: they come before anything else.
    pub(in crate::core) fn needs(&mut self, id: u64, keys: Vec<String>, log: &Log, step: &mut Step) {
        let Child::Live(live) = &mut self.child else {
            return;
        };
        let manifest = log.state().manifest();
        let mut unknown = Vec::new();
        for key in &keys {
            match manifest.get(key) {
                Some(entry) if !live.deferred.groups.contains_key(key) => {
                    live.deferred.insert(&entry.group, entry.changed);
                }
                Some(_) => {}
                None => unknown.push(key.clone()),
            }
        }
        for key in &keys {
            if let Some(waiting) = live.deferred.groups.get_mut(key)
                && matches!(waiting.stage, Stage::Away { .. })
            {
                waiting.stage = Stage::Away { retry_at: step.now };
            }
        }
        let known = keys.into_iter().filter(|key| !unknown.contains(key)).collect();
        live.deferred.needs.insert(id, known);
        if !unknown.is_empty() {
            // It was deleted: say so, or the cell waits in vain.
            let gone = unknown.into_iter().map(|key| (nameless(key), GONE.to_owned()));
            let answer = Update {
                need: Some(id),
                failed: gone.collect(),
                ..Update::default()
            };
            self.send_fill(answer, log, step);
        }
    }

    /// The chunks of one group are on this host, or not.
    pub(in crate::core) fn fetched(&mut self, key: &str, result: Result<(), FetchFailure>, now: Micros) {
        if let Child::Live(live) = &mut self.child {
            live.deferred.fetched(key, result, now);
        }
    }

    /// Moves on what was left for later. `quiet_since`: nothing has been asked of this replica since then, and nothing waits for the
    /// process.
    pub(in crate::core) fn advance_deferred(
        &mut self,
        quiet_since: Option<Micros>,
        appetite: Appetite,
        log: &Log,
        step: &mut Step,
    ) {
        let Child::Live(live) = &mut self.child else {
            return;
        };
        if live.deferred.is_empty() {
            return;
        }
        let manifest = log.state().manifest();
        live.deferred.groups.retain(|key, waiting| {
            manifest.get(key).is_some_and(|entry| entry.changed == waiting.changed)
                || matches!(waiting.stage, Stage::Sent(_))
        });
        self.fetch_deferred(log, step);
        self.answer_needs(log, step);
        if self.is_current(log) && quiet_since.is_some_and(|since| step.reached(since + QUIET_US)) {
            let small = self.defer_above;
            self.fill_between_requests(|it| appetite == Appetite::All || it.memory <= small, log, step);
        }
    }

    /// All that a cell waits for at once; otherwise a few groups at a time.
    fn fetch_deferred(&mut self, log: &Log, step: &mut Step) {
        let Child::Live(live) = &mut self.child else {
            return;
        };
        let is_fetching = |waiting: &&Waiting| waiting.stage == Stage::Fetching;
        let mut under_way = live.deferred.groups.values().filter(is_fetching).count();
        let due: Vec<String> = live
            .deferred
            .groups
            .iter()
            .filter(|(_, waiting)| matches!(waiting.stage, Stage::Away { retry_at } if step.reached(retry_at)))
            .map(|(key, _)| key.clone())
            .collect();
        for key in due {
            if under_way >= FETCHES && !live.deferred.is_needed(&key) {
                continue;
            }
            under_way += 1;
            let entry = log.state().manifest().get(&key);
            if let (Some(waiting), Some(entry)) = (live.deferred.groups.get_mut(&key), entry) {
                waiting.stage = Stage::Fetching;
                let chunks = entry.group.chunks().copied().collect();
                let key = waiting.fetch_key(&key);
                step.push(Action::Fetch { key, chunks });
            }
        }
    }

    fn answer_needs(&mut self, log: &Log, step: &mut Step) {
        let Child::Live(live) = &self.child else {
            return;
        };
        let mut answers = Vec::new();
        for (id, keys) in &live.deferred.needs {
            let mut answer = Update {
                need: Some(*id),
                ..Update::default()
            };
            for key in keys {
                let waiting = live.deferred.groups.get(key);
                match (waiting.map(|waiting| &waiting.stage), log.state().manifest().get(key)) {
                    (Some(Stage::Here), Some(entry)) => answer.groups.push(entry.group.clone()),
                    (Some(Stage::Nowhere(why)), Some(entry)) => answer.failed.push((entry.group.clone(), why.clone())),
                    (Some(Stage::Away { .. } | Stage::Fetching | Stage::Sent(_)), _) => {}
                    (Some(Stage::Here | Stage::Nowhere(_)) | None, _) => {
                        answer.failed.push((nameless(key.clone()), GONE.to_owned()));
                    }
                }
            }
            if !answer.groups.is_empty() || !answer.failed.is_empty() {
                answers.push(answer);
            }
        }
        for answer in answers {
            self.send_fill(answer, log, step);
        }
    }

    /// No request waits for the process: a good moment to bring it more.
    fn fill_between_requests(&mut self, wants: impl Fn(&Waiting) -> bool, log: &Log, step: &mut Step) {
        let Child::Live(live) = &self.child else {
            return;
        };
        let is_ready = |waiting: &Waiting| matches!(waiting.stage, Stage::Here | Stage::Nowhere(_));
        let mut ready: Vec<(&String, &Waiting)> = live
            .deferred
            .groups
            .iter()
            .filter(|(_, waiting)| is_ready(waiting) && wants(waiting))
            .collect();
        // In the order of application, the smallest first; ties by key.
        ready.sort_by_key(|(key, waiting)| (waiting.rank, waiting.memory, *key));
        let mut fill = Update::default();
        let mut bytes = 0;
        for (key, waiting) in ready {
            bytes += waiting.memory;
            let first = fill.groups.is_empty() && fill.failed.is_empty();
            if !first && bytes > FILL_BYTES {
                break;
            }
            match (&waiting.stage, log.state().manifest().get(key)) {
                (Stage::Nowhere(why), Some(entry)) => fill.failed.push((entry.group.clone(), why.clone())),
                (_, Some(entry)) => fill.groups.push(entry.group.clone()),
                (_, None) => {}
            }
        }
        if !fill.groups.is_empty() || !fill.failed.is_empty() {
            let id = self.send_fill(fill, log, step);
            self.fill_is_under_way(id, log, step.now);
        }
    }

    /// A fill leaves the state's version as it is, and the process takes no other change meanwhile.
    fn fill_is_under_way(&mut self, id: u64, log: &Log, now: Micros) {
        if let Child::Live(live) = &mut self.child {
            live.applying = Some(Applying {
                id,
                upto: live.holds,
                began: now,
                since: now,
                bytes: log.state().manifest().bytes(),
                left: Vec::new(),
            });
        }
    }

    /// Sends groups that were left for later.
    fn send_fill(&mut self, mut fill: Update, log: &Log, step: &mut Step) -> u64 {
        // Every apply states what is pinned after it and the count.
        fill.pinned = log.state().pinned().to_vec();
        fill.execution_count = log.state().execution_count();
        let keys: Vec<String> = fill
            .groups
            .iter()
            .chain(fill.failed.iter().map(|(group, _)| group))
            .map(|group| group.key.clone())
            .collect();
        let need = fill.need;
        let id = self.send_apply(fill, step);
        if let Child::Live(live) = &mut self.child {
            for key in keys {
                match live.deferred.groups.get_mut(&key) {
                    Some(waiting) => waiting.stage = Stage::Sent(id),
                    // Said to be gone: nothing more will come for it.
                    None => {
                        if let Some(keys) = need.and_then(|need| live.deferred.needs.get_mut(&need)) {
                            keys.remove(&key);
                        }
                    }
                }
            }
        }
        id
    }
}

/// Stands for a group that is gone.
fn nameless(key: String) -> Group {
    Group {
        key,
        names: Vec::new(),
        rank: 3,
        inline: bytes::Bytes::new(),
        buffers: Vec::new(),
    }
}

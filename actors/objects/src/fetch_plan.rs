//! Decides which chunk to ask which source for: the pure part of fetching, without clock or wire.
//!
//! Each chunk is asked of one source at a time, and of none while another connection or call brings it here. A source that does not have
//! the chunk, or gave wrong bytes, is not asked for it again. A source whose connection broke is. The store of cold copies (the reserve) is
//! asked only for chunks that no peer has, or while no peer can be reached.

use std::collections::{BTreeMap, BTreeSet};

use crate::BlobId;

/// A place to fetch from: a peer by its number, or the store of cold copies.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Source {
    Peer(usize),
    Reserve,
}

#[derive(Debug)]
pub struct FetchPlan {
    sources: BTreeSet<Source>,
    /// Sources to which the last connection failed.
    away: BTreeSet<Source>,
    /// The chunks that are not here yet, by their position in the order given.
    open: BTreeMap<usize, Search>,
    places: BTreeMap<BlobId, usize>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Asked {
    Of(Source),
    /// Another connection or call brings the chunk here.
    Elsewhere,
}

#[derive(Debug)]
struct Search {
    id: BlobId,
    asked: Option<Asked>,
    without: BTreeSet<Source>,
}

impl FetchPlan {
    /// Chunks are asked for in the order given. A chunk that is given twice counts once.
    pub fn new(ids: impl IntoIterator<Item = BlobId>, sources: impl IntoIterator<Item = Source>) -> Self {
        let mut plan = Self {
            sources: sources.into_iter().collect(),
            away: BTreeSet::new(),
            open: BTreeMap::new(),
            places: BTreeMap::new(),
        };
        for (place, id) in ids.into_iter().enumerate() {
            if plan.places.contains_key(&id) {
                continue;
            }
            plan.places.insert(id, place);
            let search = Search {
                id,
                asked: None,
                without: BTreeSet::new(),
            };
            plan.open.insert(place, search);
        }
        plan
    }

    /// The chunk to ask this source for next.
    pub fn next(&mut self, source: Source) -> Option<BlobId> {
        let (sources, away) = (&self.sources, &self.away);
        let hopeless = |search: &Search| {
            let is_tried =
                |peer: &Source| *peer == Source::Reserve || search.without.contains(peer) || away.contains(peer);
            sources.iter().all(is_tried)
        };
        let suits = |search: &&mut Search| {
            search.asked.is_none()
                && !search.without.contains(&source)
                && (source != Source::Reserve || hopeless(search))
        };
        let search = self.open.values_mut().find(suits)?;
        search.asked = Some(Asked::Of(source));
        Some(search.id)
    }

    /// Notes that the chunk is here.
    pub fn arrived(&mut self, id: &BlobId) {
        if let Some(place) = self.places.remove(id) {
            self.open.remove(&place);
        }
    }

    /// Notes that the source does not have the chunk, or has a damaged copy.
    pub fn without(&mut self, source: Source, id: &BlobId) {
        if let Some(search) = self.places.get(id).and_then(|place| self.open.get_mut(place)) {
            search.without.insert(source);
            if search.asked == Some(Asked::Of(source)) {
                search.asked = None;
            }
        }
    }

    /// Notes that another connection or call brings the chunk here, so that no source is asked for it.
    pub fn leave(&mut self, id: &BlobId) {
        if let Some(search) = self.places.get(id).and_then(|place| self.open.get_mut(place)) {
            search.asked = Some(Asked::Elsewhere);
        }
    }

    /// The chunks that another connection or call brings here.
    pub fn left(&self) -> Vec<BlobId> {
        let left = |search: &&Search| search.asked == Some(Asked::Elsewhere);
        self.open.values().filter(left).map(|search| search.id).collect()
    }

    /// Lets sources be asked for a chunk again that another connection or call was to bring.
    pub fn retry(&mut self, id: &BlobId) {
        if let Some(search) = self.places.get(id).and_then(|place| self.open.get_mut(place)) {
            search.asked = None;
        }
    }

    /// Notes that the source can be reached.
    pub fn reached(&mut self, source: Source) {
        self.away.remove(&source);
    }

    /// Notes that the connection to the source broke or could not be made. Its chunks are asked for again, of any source.
    pub fn lost(&mut self, source: Source) {
        self.away.insert(source);
        for search in self
            .open
            .values_mut()
            .filter(|search| search.asked == Some(Asked::Of(source)))
        {
            search.asked = None;
        }
    }

    pub fn is_over(&self) -> bool {
        self.open.is_empty()
    }

    /// A chunk that no source has.
    pub fn nowhere(&self) -> Option<BlobId> {
        let nowhere =
            |search: &&Search| search.asked != Some(Asked::Elsewhere) && search.without.is_superset(&self.sources);
        self.open.values().find(nowhere).map(|search| search.id)
    }

    /// The first chunk that is not here yet.
    pub fn first_open(&self) -> Option<BlobId> {
        self.open.values().next().map(|search| search.id)
    }
}

#[cfg(test)]
mod tests;

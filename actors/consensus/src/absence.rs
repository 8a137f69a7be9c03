//! Replicas that their user has stopped to save memory, and starts again when another replica asks for them.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::watch;

use crate::dormancy::RISES_WITHIN;
use crate::id::GroupId;

type Summon = Arc<dyn Fn() + Send + Sync>;

#[derive(Clone)]
struct Absent {
    summon: Summon,
    /// Closes when the absence is over.
    over: watch::Receiver<()>,
}

#[derive(Clone, Default)]
pub(crate) struct Absences(Arc<Mutex<BTreeMap<GroupId, Absent>>>);

/// Requests for the replica wait until this is dropped.
pub struct Absence {
    all: Absences,
    group: GroupId,
    over: watch::Sender<()>,
}

impl Absences {
    pub(crate) fn begin(&self, group: GroupId, summon: Summon) -> Absence {
        let (sender, over) = watch::channel(());
        self.0.lock().insert(group.clone(), Absent { summon, over });
        Absence {
            all: self.clone(),
            group,
            over: sender,
        }
    }

    /// Returns at once unless the replica is absent.
    pub(crate) async fn summon(&self, group: &GroupId) {
        let absent = self.0.lock().get(group).cloned();
        if let Some(Absent { summon, mut over }) = absent {
            summon();
            let _ = tokio::time::timeout(RISES_WITHIN, over.changed()).await;
        }
    }
}

impl Drop for Absence {
    fn drop(&mut self) {
        let mut all = self.all.0.lock();
        if all
            .get(&self.group)
            .is_some_and(|absent| absent.over.same_channel(&self.over.subscribe()))
        {
            all.remove(&self.group);
        }
    }
}

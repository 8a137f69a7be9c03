//! Where kernels are isolated, each active user has a pool of their own: a zygote, and one kernel started ahead.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use nbos_supervision::{ScopedTask, spawn_scoped};
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::enclosure::Owner;
use crate::options::{Options, PoolPolicy};
use crate::pool_refill::calm;
use crate::warm::WarmPool;

/// A user who has started no kernel for so long loses their kernel started ahead, and the zygote too once no kernel of it runs.
const ACTIVE_FOR: Duration = Duration::from_secs(600);

/// Each pool has the task that refills it.
type Pools = Mutex<BTreeMap<Owner, (WarmPool, ScopedTask<Option<()>>)>>;

pub(crate) struct Tenants {
    options: Options,
    pools: Arc<Pools>,
}

impl Tenants {
    pub(crate) fn new(options: Options) -> Self {
        Self {
            options,
            pools: Arc::default(),
        }
    }

    /// The owner's pool of the Python that `common` has.
    pub(crate) fn pool(&self, common: &WarmPool, owner: &Owner) -> Result<WarmPool, String> {
        let mut pools = self.pools.lock();
        if let Some((pool, _)) = pools.get(owner) {
            return Ok(pool.clone());
        }
        let pool = common.enclosed(&self.options, owner)?;
        let (PoolPolicy::Fixed { size } | PoolPolicy::Minimum { size } | PoolPolicy::Little { max: size }) =
            self.options.pool;
        let refill = refill(Arc::downgrade(&self.pools), owner.clone(), pool.wanted(), size.min(1));
        pools.insert(owner.clone(), (pool.clone(), spawn_scoped(refill)));
        Ok(pool)
    }
}

/// Starts a kernel ahead after each that the owner took. Ends with the pool.
async fn refill(pools: Weak<Pools>, owner: Owner, mut wanted: watch::Receiver<u64>, ahead: usize) -> Option<()> {
    loop {
        let is_active = tokio::time::timeout(ACTIVE_FOR, wanted.changed()).await.is_ok();
        let pool = pools.upgrade()?.lock().get(&owner)?.0.clone();
        if !is_active {
            pool.keep(0).await;
            if !pool.is_in_use() {
                return pools.upgrade()?.lock().remove(&owner).map(drop);
            }
            continue;
        }
        calm(&pool).await;
        if pool.idle() < ahead
            && let Err(why) = pool.add().await
        {
            tracing::info!(user = owner.name, why, "kernel not started ahead");
        }
    }
}

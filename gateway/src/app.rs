//! What every request handler sees.

use std::sync::Arc;

use nbos_accounts::Accounts;
use nbos_files::Files;
use nbos_protocol::users::Users;

use crate::audit::Audit;
use crate::auth::{Caller, Door};
use crate::bridge::Bridges;
use crate::cluster::Cluster;
use crate::contents::Homes;
use crate::defaults::KernelDefaults;
use crate::events::Feed;
use crate::keeper::Keeper;
use crate::metrics::Metrics;
use crate::options::Options;
use crate::pages::Lab;
use crate::prices::Prices;
use crate::room::Room;
use crate::terminals::Terminals;

pub(crate) struct App {
    pub(crate) door: Door,
    pub(crate) users: Arc<Users>,
    pub(crate) audit: Audit,
    pub(crate) accounts: Accounts,
    pub(crate) prices: Prices,
    pub(crate) options: Arc<Options>,
    pub(crate) defaults: KernelDefaults,
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) lab: Lab,
    pub(crate) terminals: Terminals,
    pub(crate) bridges: Bridges,
    pub(crate) homes: Arc<Homes>,
    pub(crate) keeper: Keeper,
    /// The way of these to other hosts, which have disks of their own.
    pub(crate) files: Option<Files>,
    /// For the files that are shown and saved at this moment.
    pub(crate) room: Room,
    pub(crate) feed: Feed,
    pub(crate) metrics: Arc<Metrics>,
    /// Unix time, microseconds.
    pub(crate) started_us: u64,
}

impl App {
    /// A shell runs under the node's account and can read the cluster's secrets, so only the holder of the cluster's token gets one.
    pub(crate) fn terminals_for(&self, caller: &Caller) -> Option<&Terminals> {
        (self.options.terminals && caller.has_cluster_token()).then_some(&self.terminals)
    }
}

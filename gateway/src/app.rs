//! The state that the handlers of this crate share.

use std::sync::Arc;

use nbos_accounts::Accounts;
use nbos_contents::Homes;
use nbos_lab::Lab;
use nbos_protocol::users::Users;

use crate::audit::Audit;
use crate::auth::Authenticators;
use crate::bridge::Bridges;
use crate::cluster::Cluster;
use crate::defaults::KernelDefaults;
use crate::events::Feed;
use crate::metrics::Metrics;
use crate::options::Options;
use crate::output_saver::OutputSaver;
use crate::prices::Prices;

pub(crate) struct App {
    pub(crate) authenticators: Authenticators,
    pub(crate) users: Arc<Users>,
    pub(crate) audit: Audit,
    pub(crate) accounts: Accounts,
    pub(crate) prices: Prices,
    pub(crate) options: Arc<Options>,
    pub(crate) defaults: KernelDefaults,
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) lab: Arc<Lab>,
    pub(crate) bridges: Bridges,
    pub(crate) homes: Arc<Homes>,
    /// The directories that a backup has.
    pub(crate) folders: nbos_files::Folders,
    /// The files that hosts with disks of their own share.
    pub(crate) files: Option<nbos_files::Files>,
    pub(crate) output_saver: Arc<OutputSaver>,
    pub(crate) feed: Feed,
    pub(crate) metrics: Arc<Metrics>,
    /// Unix time, microseconds.
    pub(crate) started_us: u64,
}

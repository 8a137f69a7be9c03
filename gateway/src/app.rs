//! The state that the handlers of this crate share.

use std::sync::Arc;

use nbos_accounts::Accounts;
use nbos_contents::Homes;
use nbos_control::LiveRules;
use nbos_lab::Lab;

use crate::audit::Audit;
use crate::auth::Authenticators;
use crate::base_url::BaseUrl;
use crate::bridge::Bridges;
use crate::cluster::Cluster;
use crate::defaults::KernelDefaults;
use crate::events::Feed;
use crate::health::Observer;
use crate::metrics::Metrics;
use crate::options::Options;
use crate::output_saver::OutputSaver;
use crate::renames::Renames;
use crate::user_server::UserServers;

pub(crate) struct App {
    pub(crate) authenticators: Authenticators,
    pub(crate) rules: LiveRules,
    pub(crate) audit: Audit,
    pub(crate) accounts: Accounts,
    pub(crate) options: Arc<Options>,
    pub(crate) base_url: BaseUrl,
    pub(crate) defaults: KernelDefaults,
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) lab: Arc<Lab>,
    pub(crate) user_servers: UserServers,
    pub(crate) bridges: Bridges,
    pub(crate) homes: Arc<Homes>,
    /// The directories that a backup has.
    pub(crate) folders: nbos_files::Folders,
    /// The files that hosts with disks of their own share.
    pub(crate) files: Option<nbos_files::Files>,
    pub(crate) output_saver: Arc<OutputSaver>,
    pub(crate) renames: Arc<Renames>,
    pub(crate) feed: Feed,
    pub(crate) observer: Observer,
    pub(crate) metrics: Arc<Metrics>,
    /// Unix time, microseconds.
    pub(crate) started_us: u64,
}

//! What people see: tables, trees and progress. Nothing else in the crate prints.

pub(crate) mod backup;
mod bar;
mod cell_progress;
mod environments;
mod files;
mod health;
mod holders;
mod load;
mod members;
mod move_progress;
mod notebooks;
mod operation;
mod output;
mod people;
mod python_progress;
mod sim;
mod status;
mod summary;
mod trace;
mod tree;

use nbos_protocol::table;

pub(crate) use self::cell_progress::{CellProgress, Shown};
pub(crate) use self::environments::{environments, failures, states as environment_states};
pub(crate) use self::files::files;
pub(crate) use self::health::too_few_replicas;
pub(crate) use self::holders::{Holder, Holders};
pub(crate) use self::load::{follow, load};
pub(crate) use self::members::members;
pub(crate) use self::move_progress::MoveProgress;
pub(crate) use self::notebooks::{NamedKernel, still_running};
pub(crate) use self::operation::{settings, versions};
pub(crate) use self::output::{Output, print, understood};
pub(crate) use self::people::{join_tokens, limits, records, shares, time, tokens, usage, usage_in_hours, users};
pub(crate) use self::python_progress::PythonProgress;
pub(crate) use self::sim::{replayed, runs, simulation};
pub(crate) use self::status::{gpu_memory, hosts, kernel, kernels};
pub(crate) use self::summary::{counts, summary, verdict};
pub(crate) use self::trace::{check, trace};
pub(crate) use self::tree::{tree, tree_lines};

//! Notebooks and other files below one directory, as Jupyter's contents API has them.
//!
//! [`Homes`] is the state of the `handlers`, and gives each user a [`Disk`]. The methods of [`Contents`], one file a verb, wait for the
//! disk and run on threads that may.

mod change;
mod checkpoint_handlers;
mod checkpoints;
mod disk;
mod handlers;
mod homes;
mod jupytext;
mod memory_budget;
mod model;
mod names;
mod outputs;
mod outside;
mod path;
mod pieces;
mod read;
mod reserve;
mod resolve;
mod save;
mod shared;
mod tags;
mod trash;
mod trust;
mod upload;

pub use disk::Disk;
pub use homes::{Homes, Options};
pub use outputs::OutputSource;
pub use path::ApiPath;
pub use resolve::Contents;
pub use tags::{FolderTag, RenameListener};

nbos_web::routes! {
    get = handlers::get,
    create = handlers::create,
    put = handlers::put,
    patch = handlers::patch,
    delete = handlers::delete,
    checkpoints = checkpoint_handlers::checkpoints,
    create_checkpoint = checkpoint_handlers::create_checkpoint,
    restore_checkpoint = checkpoint_handlers::restore_checkpoint,
    delete_checkpoint = checkpoint_handlers::delete_checkpoint,
    trust = checkpoint_handlers::trust,
    download = handlers::download,
}

/// The parts that only the other crates of nbos use. They may change in any release.
#[doc(hidden)]
pub mod internal {
    pub use crate::outside::Exchange;
    pub use crate::upload::collect;
}

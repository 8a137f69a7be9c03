//! Notebooks and other files below one directory, as Jupyter's contents API has them.
//!
//! [`Homes`] is the state of the `handlers`, and gives each user a [`Disk`]. The methods of [`Contents`], one file a verb, wait for the
//! disk and run on threads that may.

mod change;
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
mod read;
mod reserve;
mod resolve;
mod save;
mod trash;
mod trust;

pub use disk::Disk;
pub use homes::{Homes, Options};
pub use outputs::OutputSource;
pub use path::ApiPath;
pub use resolve::Contents;

nbos_web::routes! {
    get = handlers::get,
    create = handlers::create,
    put = handlers::put,
    patch = handlers::patch,
    delete = handlers::delete,
    checkpoints = handlers::checkpoints,
    create_checkpoint = handlers::create_checkpoint,
    restore_checkpoint = handlers::restore_checkpoint,
    delete_checkpoint = handlers::delete_checkpoint,
    trust = handlers::trust,
    download = handlers::download,
}

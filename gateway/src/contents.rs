//! Notebooks and other files below one directory, as Jupyter's contents API has them. One file a verb; everything here waits for the disk and
//! belongs on threads that may.

mod change;
mod checkpoints;
mod homes;
mod model;
mod names;
mod outputs;
mod path;
mod place;
mod read;
mod reserve;
mod save;
mod trash;
mod trust;

pub(crate) use self::homes::Homes;
pub(crate) use self::model::{Format, Kind, Model};
pub(crate) use self::outputs::Shown;
pub(crate) use self::path::ApiPath;
pub(crate) use self::place::Contents;
pub(crate) use self::read::{Asked, media_type};
pub(crate) use self::save::{Saved, Upload};

//! JupyterLab's pages, for browsers, and the parts of jupyterlab_server's API that they need.
//!
//! The pages themselves are JupyterLab's own files, which lie somewhere on this machine (`lab`). `page` makes the one document that loads them.
//! What its user sets is kept in the control state, so that every gateway has it (`settings`, `workspaces`).

mod events;
mod files;
mod lab;
pub(crate) mod languages;
mod login;
mod page;
pub(crate) mod settings;
mod small;
pub(crate) mod workspaces;

pub(crate) use self::lab::Lab;
pub use self::lab::LabFiles;
pub(crate) use self::login::{enter, is_open, protect};

/// What the table of routes names.
pub(crate) mod handlers {
    pub(crate) use super::events::subscribe;
    pub(crate) use super::files::{extension, of_lab, of_notebook, theme};
    pub(crate) use super::login::{log_in, log_out, login};
    pub(crate) use super::page::{document, first};
    pub(crate) use super::small::{language_servers, listings, nbconvert};
    pub(crate) use super::{languages, settings, workspaces};
}

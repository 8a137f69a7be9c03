//! JupyterLab's pages, for browsers, and the parts of jupyterlab_server's API that they need. [`Lab`] is the state of all handlers.
//!
//! The pages themselves are JupyterLab's own files, which lie somewhere on this machine (`installed`). `page` makes the one document that
//! loads them, with the extensions of the user's `projects`. A user's `settings` and `workspaces` are kept in the control state,
//! so that every gateway has them.

mod events;
mod files;
mod installed;
mod languages;
mod page;
mod projects;
mod server_parts;
mod settings;
mod shell;
mod small;
mod state;
mod terminals;
mod user_shell;
mod workspaces;

pub use installed::LabFiles;
pub use server_parts::ServerParts;
pub use shell::ShellWrapper;
pub use state::{Lab, Options};

/// Items for the other crates of nbos. They are no part of a release.
#[doc(hidden)]
pub mod internal {
    pub use crate::user_shell::{UserShell, UserShells, UserTerminals};
}

nbos_web::routes! {
    first = page::first,
    document = page::document,
    lab_file = files::of_lab,
    notebook_file = files::of_notebook,
    extension = files::extension,
    look_for_extensions = projects::look,
    theme = files::theme,
    list_settings = settings::list,
    get_settings = settings::get,
    put_settings = settings::put,
    list_workspaces = workspaces::list,
    get_workspace = workspaces::get,
    put_workspace = workspaces::put,
    delete_workspace = workspaces::delete,
    list_languages = languages::list,
    get_language = languages::get,
    listings = small::listings,
    list_terminals = terminals::list,
    create_terminal = terminals::create,
    get_terminal = terminals::get,
    delete_terminal = terminals::delete,
    connect_terminal = terminals::connect,
    subscribe = events::subscribe,
}

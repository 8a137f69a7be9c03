//! Starts the shells of users' terminals for `nbos-lab`, which serves them.

use std::path::Path;

use futures_util::future::LocalBoxFuture;
use nbos_lab::internal::{UserShell, UserShells};
use nbos_protocol::internal::{ErrorCode, Specification};
use nbos_web::{Caller, Error};

use super::owner;
use crate::app::App;

impl UserShells for App {
    fn start<'a>(
        &'a self,
        caller: &'a Caller,
        dir: &'a Path,
        project: &'a Path,
    ) -> LocalBoxFuture<'a, Result<UserShell, Error>> {
        Box::pin(async move {
            let (disk, mut spec) = (self.homes.of_person(&caller.person), Specification::default());
            owner::assign(&mut spec, &caller.person, disk.root(), &self.rules.get().users);
            let shell = self.user_servers.shell(&spec, disk.root(), dir, project).await;
            shell.map_err(|why| {
                Error::Refused(ErrorCode::TerminalNotStarted.refusal(format!("your terminal did not start: {why}")))
            })
        })
    }
}

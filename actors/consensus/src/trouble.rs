//! Why a replica does not count for its group at present.

use nbos_protocol::Refusal;
use nbos_protocol::internal::{Coded, ErrorCode};
use nbos_supervision::{Status, Tree};
use tokio::sync::watch;

use crate::error::Error;

/// None while the replica is sound.
pub(crate) type Trouble = watch::Sender<Option<Error>>;

/// Keeps an entry at `path` of the tree while the replica is in trouble. Returns the trouble that only the replica's user can end, by
/// starting it anew or by giving up. Never returns for a replica that ends without such trouble.
pub(crate) async fn show(mut trouble: watch::Receiver<Option<Error>>, tree: Tree, path: String) -> Error {
    loop {
        let now = trouble.borrow_and_update().clone();
        match now {
            None => tree.forget(&path),
            Some(error) => {
                let status = match error.error_code().general() {
                    ErrorCode::LogLost => Status::Restarting,
                    _ => Status::Failed,
                };
                tree.note(&path, "log", status, Some(&Refusal::from(error.clone()).to_string()));
                if matches!(
                    error.error_code(),
                    ErrorCode::LogWentBack | ErrorCode::ControlGroupDiffers
                ) {
                    return error;
                }
            }
        }
        if trouble.changed().await.is_err() {
            return std::future::pending().await;
        }
    }
}

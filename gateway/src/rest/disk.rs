//! Work that waits for the disk, kept off the threads that serve everybody; and what hosts with other disks are to know of it.

use std::future::{Ready, ready};
use std::sync::Arc;
use std::time::Duration;

use actix_web::{FromRequest, HttpRequest, dev, web};
use nbos_files::Files;

use crate::app::App;
use crate::auth::Caller;
use crate::contents::{ApiPath, Contents};
use crate::error::Error;

/// A disk that takes longer has gone away, as file servers do.
const WITHIN: Duration = Duration::from_secs(60);

/// One user's files. As a handler's argument, those of its caller.
#[derive(Clone)]
pub(super) struct Disk {
    pub(super) contents: Arc<Contents>,
    files: Option<Files>,
}

impl Disk {
    pub(super) fn of(app: &App, user: &str) -> Self {
        Self {
            contents: app.homes.of(user),
            files: app.files.clone(),
        }
    }
}

impl FromRequest for Disk {
    type Error = Error;
    type Future = Ready<Result<Self, Error>>;

    fn from_request(request: &HttpRequest, _: &mut dev::Payload) -> Self::Future {
        let caller = Caller::extract(request).into_inner();
        ready(caller.map(|caller| Self::of(&super::guard::app(request), caller.name())))
    }
}

/// Does the work on a thread that may wait, once what other hosts have written is on the disk.
pub(super) async fn on_disk<T: Send + 'static>(
    disk: &Disk,
    work: impl FnOnce(&Contents) -> Result<T, Error> + Send + 'static,
) -> Result<T, Error> {
    let root = disk.contents.root();
    if let Some(files) = disk.files.as_ref().filter(|files| !files.is_current(root)) {
        // What has not come by then is shown as it was.
        let _ = tokio::time::timeout(WITHIN, files.bring(root)).await;
    }
    let contents = Arc::clone(&disk.contents);
    let done = web::block(move || contents.enter(work));
    match tokio::time::timeout(WITHIN, done).await {
        Ok(Ok(outcome)) => outcome,
        Ok(Err(_)) => Err(Error::Server("a request was given up".to_owned())),
        Err(_) => Err(Error::DiskSilent(WITHIN)),
    }
}

/// Tells the other hosts what was changed here. The client waits for it: its next request may go to another gateway.
pub(super) async fn share(disk: &Disk, paths: &[&ApiPath]) {
    if let Some(files) = &disk.files {
        let places = paths.iter().flat_map(|path| disk.contents.traces(path));
        files.share(disk.contents.root(), places.collect()).await;
    }
}

/// A file that was shown may have been here before there was a cluster.
pub(super) fn share_first(disk: &Disk, path: &ApiPath) {
    let unknown = |place: &std::path::PathBuf| disk.files.as_ref().is_some_and(|files| !files.knows(place));
    if disk.contents.traces(path).first().is_some_and(unknown) {
        let (disk, path) = (disk.clone(), path.clone());
        actix_web::rt::spawn(async move { share(&disk, &[&path]).await });
    }
}

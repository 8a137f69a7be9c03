//! Work that waits for the disk, kept off the threads that serve everybody; and what hosts with other disks are to know of it.

use std::future::{Ready, ready};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use actix_web::{FromRequest, HttpRequest, dev, web};
use nbos_files::Files;
use nbos_web::{Caller, Error};

use crate::{ApiPath, Contents, Homes};

/// A disk that takes longer has gone away, as file servers do.
const WITHIN: Duration = Duration::from_secs(60);

/// One user's files. As a handler's argument, those of its caller.
#[derive(Clone)]
pub struct Disk {
    pub contents: Arc<Contents>,
    pub(crate) files: Option<Files>,
}

impl Disk {
    pub fn root(&self) -> &Path {
        &self.contents.root
    }

    /// Whether other nodes may have disks of their own, to which changes come later.
    pub fn has_copies(&self) -> bool {
        self.files.is_some()
    }

    /// Does the work on a thread that may wait, once what other hosts have written is on the disk.
    pub async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Contents) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        self.bring(WITHIN).await;
        self.run_now(work).await
    }

    /// Waits for what other hosts have written. Files that have not come by then are shown as they were.
    pub async fn bring(&self, within: Duration) {
        if let Some(files) = self.files.as_ref().filter(|files| !files.is_current(self.root())) {
            let _ = tokio::time::timeout(within, files.bring(self.root())).await;
        }
    }

    /// Does the work on a thread that may wait.
    pub async fn run_now<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Contents) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        let contents = Arc::clone(&self.contents);
        // The work is boxed, because tokio's code for a task is compiled once for each type of closure.
        let work: Box<dyn FnOnce() -> Result<T, Error> + Send> = Box::new(move || contents.enter(work));
        match tokio::time::timeout(WITHIN, tokio::task::spawn_blocking(work)).await {
            Ok(Ok(outcome)) => outcome,
            Ok(Err(_)) => Err(Error::Server("a request was given up".to_owned())),
            Err(_) => Err(Error::DiskSilent(WITHIN)),
        }
    }

    /// Does work that changes the file at a path, and tells the other hosts.
    pub(crate) async fn change<T: Send + 'static>(
        &self,
        path: &ApiPath,
        work: impl FnOnce(&Contents, &ApiPath) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        let changed = path.clone();
        let outcome = self.run(move |contents| work(contents, &changed)).await?;
        self.share(&[path]).await;
        Ok(outcome)
    }

    /// Tells the other hosts what was changed here. The client waits for it: its next request may go to another gateway.
    pub async fn share(&self, paths: &[&ApiPath]) {
        if let Some(files) = &self.files {
            let places = paths.iter().flat_map(|path| self.contents.traces(path));
            files.share(self.root(), places.collect()).await;
        }
    }

    /// A file that was shown may have been here before there was a cluster.
    pub(crate) fn share_first(self, path: ApiPath) {
        let unknown = |place: &PathBuf| self.files.as_ref().is_some_and(|files| !files.knows(place));
        if self.contents.traces(&path).first().is_some_and(unknown) {
            actix_web::rt::spawn(async move { self.share(&[&path]).await });
        }
    }
}

impl FromRequest for Disk {
    type Error = Error;
    type Future = Ready<Result<Self, Error>>;

    fn from_request(request: &HttpRequest, _: &mut dev::Payload) -> Self::Future {
        let homes: &web::Data<Homes> = request.app_data().expect("invariant: the server has the homes");
        ready(Caller::extract(request).into_inner().map(|user| homes.of(user.name())))
    }
}

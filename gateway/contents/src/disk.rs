//! Work that waits for the disk, kept off the threads that serve everybody; and what hosts with other disks are to know of it.

use std::future::{Ready, ready};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use actix_web::{FromRequest, HttpRequest, dev, web};
use nbos_files::Files;
use nbos_files::internal::{self, Difference, Extent};
use nbos_protocol::Refusal;
use nbos_protocol::internal::ErrorCode;
use nbos_web::{Caller, Error};
use tokio::sync::OnceCell;

use crate::model::Model;
use crate::{ApiPath, Contents, Homes};

/// A disk that takes longer has gone away, as file servers do.
const WITHIN: Duration = Duration::from_secs(60);

/// One user's files. As a handler's argument, those of its caller.
#[derive(Clone)]
pub struct Disk {
    pub contents: Arc<Contents>,
    pub(crate) files: Option<Files>,
    /// A request asks the control nodes once.
    pub(crate) caught_up: Arc<OnceCell<bool>>,
    /// The request has waited for the content of files in vain, and does not wait again.
    pub(crate) is_late: Arc<AtomicBool>,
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
        match self.run_now(work).await {
            Err(Error::NoSuchFile(path)) => Err(Box::pin(self.denial(path)).await),
            outcome => outcome,
        }
    }

    /// Waits for what other hosts have written. Files that have not come by then are shown as they were.
    pub async fn bring(&self, within: Duration) {
        let Some(files) = self.files.as_ref().filter(|_| !self.is_late.load(Ordering::Relaxed)) else {
            return;
        };
        let brought = async {
            self.catch_up().await;
            // The first work in a home makes its directory.
            if !files.is_current(self.root()) && self.run_now(|_| Ok(())).await.is_ok() {
                files.bring(self.root()).await;
            }
        };
        if tokio::time::timeout(within, Box::pin(brought)).await.is_err() && within >= WITHIN {
            self.is_late.store(true, Ordering::Relaxed);
        }
    }

    /// Whether this gateway knows all changes that were acknowledged before the request.
    pub(crate) async fn catch_up(&self) -> bool {
        match &self.files {
            Some(files) => *self.caught_up.get_or_init(|| Box::pin(internal::catch_up(files))).await,
            None => true,
        }
    }

    /// The notice of a gateway that could not catch up.
    pub(crate) async fn doubt(&self) -> Option<Refusal> {
        let why = "this gateway may lack the newest files, because other nodes do not answer in time; try again";
        (!self.catch_up().await || self.is_late.load(Ordering::Relaxed))
            .then(|| ErrorCode::GatewayLacksFiles.refusal(why))
    }

    /// The notice for a path at or below which this disk has an older version of a file.
    pub(crate) async fn older(&self, path: &ApiPath) -> Result<Option<Refusal>, Error> {
        self.bring(WITHIN).await;
        Ok(match self.difference(path).await? {
            Some(Difference::Older(why)) => Some(ErrorCode::GatewayHasOlderFile.refusal(why)),
            _ => None,
        })
    }

    pub(crate) async fn refuse_older(&self, path: &ApiPath) -> Result<(), Error> {
        self.older(path).await?.map(Error::Refused).map_or(Ok(()), Err)
    }

    /// The error for a path that this disk lacks. It says "does not exist" only where that is known.
    async fn denial(&self, text: String) -> Error {
        let Some(path) = ApiPath::parse(&text).ok().filter(|path| !self.contents.hides(path)) else {
            return Error::NoSuchFile(text);
        };
        match (self.doubt().await, self.difference(&path).await) {
            (Some(doubt), _) => Error::Refused(doubt),
            (_, Ok(Some(Difference::Late(why)))) => Error::Refused(
                ErrorCode::GatewayLacksFiles.refusal(format!("{path} is not at this gateway yet: {why}")),
            ),
            (_, Ok(Some(Difference::Elsewhere(why)))) => {
                Error::NoSuchFile(format!("{path} at this gateway; {why} (NB0914)"))
            }
            _ => Error::NoSuchFile(text),
        }
    }

    async fn difference(&self, path: &ApiPath) -> Result<Option<Difference>, Error> {
        let Some(files) = self.files.clone() else {
            return Ok(None);
        };
        let path = path.clone();
        self.run_now(move |contents| {
            let place = contents.visible_place(&path).ok();
            Ok(place.and_then(|place| internal::difference(&files, &contents.root, &place)))
        })
        .await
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
        self.share_with_notices(paths).await;
    }

    /// Shares a saved file, which may have had another path. Its model then says if it is on this node alone.
    pub(crate) async fn shared(&self, model: Model, before: Option<&ApiPath>) -> Model {
        let paths: Vec<&ApiPath> = before.into_iter().chain([&model.path]).collect();
        let notices = self.share_with_notices(&paths).await;
        model.with_notices(notices)
    }

    async fn share_with_notices(&self, paths: &[&ApiPath]) -> Vec<String> {
        let Some(files) = &self.files else { return Vec::new() };
        let places = paths.iter().flat_map(|path| self.contents.traces(path)).collect();
        internal::share(files, self.root(), places, Extent::WithContents).await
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
        ready(
            Caller::extract(request)
                .into_inner()
                .map(|user| homes.of_person(&user.person)),
        )
    }
}

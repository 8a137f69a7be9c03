//! Lets sessions, kernels and packages follow a renamed notebook or folder.
//!
//! The contents API tells of its own renames, and `search` finds those of other programs. `plan` and `projects` decide what changes in
//! the control state, from which the hosts learn it.

mod plan;
mod projects;
mod search;

use std::collections::{BTreeSet, HashMap};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use nbos_contents::{ApiPath, Homes, RenameListener};
use nbos_control::internal::ControlCommand;
use nbos_control::{ControlState, KernelRecord, SessionRecord};
use nbos_protocol::KernelId;
use nbos_protocol::internal::Specification;
use nbos_protocol::time::now_us;
use nbos_web::{CONTROL_WITHIN, Error};
use parking_lot::Mutex;

use self::plan::Rename;
use self::projects::Projects;
use self::search::{Look, Seen};
use crate::cluster::Cluster;

/// The pause between two looks at the files of all sessions. A request that needs a user's paths looks at once.
const LOOK_EVERY: Duration = Duration::from_secs(3);

pub(crate) struct Renames {
    cluster: Arc<Cluster>,
    homes: Arc<Homes>,
    /// By user. The inner lock lets one look run at a time.
    seen: Mutex<HashMap<String, Arc<tokio::sync::Mutex<Seen>>>>,
}

impl RenameListener for Renames {
    fn renamed<'a>(&'a self, user: &'a str, from: &'a ApiPath, to: &'a ApiPath) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let seen = self.seen_of(user);
            let mut seen = seen.lock().await;
            match self.follow(user, from, to).await {
                // The tags get the new paths.
                Ok(()) => self.look_with(user, &mut seen).await,
                Err(error) => tracing::warn!(%error, "sessions do not follow a rename yet"),
            }
        })
    }

    fn project_of<'a>(&'a self, user: &'a str, directory: &'a Path) -> BoxFuture<'a, Option<PathBuf>> {
        Box::pin(self.project(user, directory))
    }
}

impl Renames {
    pub(crate) fn new(cluster: Arc<Cluster>, homes: Arc<Homes>) -> Self {
        let seen = Mutex::default();
        Self { cluster, homes, seen }
    }

    /// The loop that looks at the files of all users with kernels.
    pub(crate) async fn watch(self: Arc<Self>) {
        loop {
            tokio::time::sleep(LOOK_EVERY).await;
            let users = owners(&self.cluster.view());
            self.seen
                .lock()
                .retain(|user, seen| users.contains(user) || Arc::strong_count(seen) > 1);
            for user in users {
                self.look(&user).await;
            }
        }
    }

    /// Lets a user's sessions follow the renames that other programs have made.
    pub(crate) async fn look(&self, user: &str) {
        self.look_with(user, &mut *self.seen_of(user).lock().await).await;
    }

    /// The project of a new kernel's directory, where that is not the directory itself.
    pub(crate) async fn project(&self, user: &str, directory: &Path) -> Option<PathBuf> {
        let seen = self.seen_of(user);
        let mut seen = seen.lock().await;
        let (disk, directory) = (self.homes.of(user), directory.to_owned());
        let folder = disk
            .run_now(move |contents| Ok(contents.path_of(&directory)))
            .await
            .ok()??;
        if folder.is_root() {
            return None;
        }
        let project = Box::pin(self.adopt(user, &folder, &mut seen)).await;
        project
            .inspect_err(|error| tracing::warn!(%error, "a folder's project is not known"))
            .ok()?
    }

    /// A session is new, or its client has given it another path. `file` is its notebook on the disk.
    pub(crate) async fn session_is_at(&self, user: &str, session: &SessionRecord, file: Option<String>) {
        if let Some((id, notebook)) = notebook_of(session) {
            let (seen, disk, path) = (self.seen_of(user), self.homes.of(user), notebook.clone());
            let is_there = disk
                .run_now(move |contents| Ok(contents.tag_notebook(&path, &id)))
                .await;
            seen.lock().await.note(&notebook, is_there.unwrap_or(false));
        }
        if let Some((before, file)) = self
            .cluster
            .spec(session.kernel)
            .filter(|it| it.owner() == user)
            .zip(file)
        {
            let mut spec = Specification::clone(&before);
            plan::set_notebook(&mut spec, &before, file);
            Box::pin(self.change(session.kernel, &before, spec)).await;
        }
    }

    /// A restarted kernel begins beside its notebook, wherever that is by now.
    pub(crate) async fn before_restart(&self, record: &KernelRecord) {
        let user = record.spec.owner();
        self.look(user).await;
        let Some(before) = self
            .cluster
            .spec(record.id)
            .filter(|it| plan::folder_to_join(it).is_some())
        else {
            return;
        };
        let (disk, mut spec) = (self.homes.of(user), Specification::clone(&before));
        let joined = disk.run_now(move |contents| {
            let before = spec.directory().and_then(|directory| contents.path_of(directory));
            if let Some(before) = before {
                plan::join_notebook(&mut spec, &contents.real_place(&before));
            }
            Ok(spec)
        });
        if let Ok(spec) = joined.await {
            Box::pin(self.change(record.id, &before, spec)).await;
        }
    }

    async fn change(&self, kernel: KernelId, before: &Specification, spec: Specification) {
        if spec != *before
            && let Err(error) = self.record(vec![plan::respecify(kernel, spec)]).await
        {
            tracing::warn!(%error, %kernel, "a kernel does not follow its notebook");
        }
    }

    fn seen_of(&self, user: &str) -> Arc<tokio::sync::Mutex<Seen>> {
        Arc::clone(self.seen.lock().entry(user.to_owned()).or_default())
    }

    /// A look that fails leaves `seen` as it was, so the next one searches again.
    async fn look_with(&self, user: &str, seen: &mut Seen) {
        match Box::pin(self.search(user, seen)).await {
            Ok(now) => *seen = now,
            Err(error) => tracing::debug!(%error, "renamed files are not followed yet"),
        }
    }

    async fn search(&self, user: &str, before: &Seen) -> Result<Seen, Error> {
        let (state, homes, disk) = (self.cluster.view(), Arc::clone(&self.homes), self.homes.of(user));
        let specs = state.kernels.values().map(|kernel| &kernel.spec);
        let directories = specs
            .filter(|spec| spec.owner() == user)
            .filter_map(|spec| spec.directory());
        let directories: BTreeSet<PathBuf> = directories.map(Path::to_owned).collect();
        let (has_copies, mut now) = (disk.has_copies(), Seen::default());
        if !directories.is_empty() {
            let before = before.clone();
            let found = disk.run_now(move |contents| {
                let mut look = Look::new(contents, &before, has_copies);
                let found = look.folders(
                    &directories,
                    &Projects {
                        state: &state,
                        homes: &homes,
                    },
                );
                Ok((found, look.now))
            });
            let (found, seen) = found.await?;
            now.extend(seen);
            for folder in found {
                self.adopt(user, &folder, &mut now).await?;
            }
        }
        // The sessions in renamed folders have their new paths by now.
        let notebooks: Vec<_> = self.cluster.view().sessions_of(user).filter_map(notebook_of).collect();
        if !notebooks.is_empty() {
            let before = before.clone();
            let found = disk.run_now(move |contents| {
                let mut look = Look::new(contents, &before, has_copies);
                Ok((look.notebooks(notebooks), look.now))
            });
            let (found, seen) = found.await?;
            now.extend(seen);
            for (from, to) in found {
                self.follow(user, &from, &to).await?;
                now.note(&to, true);
                disk.share(&[&from, &to]).await;
            }
        }
        Ok(now)
    }

    /// Records what a folder's tag says and the control state does not know yet, and tags the folder anew. Gives its project, where
    /// that is not the folder itself.
    async fn adopt(&self, user: &str, folder: &ApiPath, seen: &mut Seen) -> Result<Option<PathBuf>, Error> {
        let (disk, path) = (self.homes.of(user), folder.clone());
        let found = disk.run_now(move |contents| {
            let tag = contents.folder_tag(&path);
            let was = tag.as_ref().and_then(|tag| contents.path_of(&tag.place));
            Ok((contents.real_place(&path), tag, was))
        });
        let ((place, tag, was), state) = (found.await?, self.cluster.view());
        let projects = self.projects(&state);
        let mut project = projects.of(&place);
        if let Some(tag) = tag.filter(|tag| tag.project != project) {
            // Kernels at the old path follow only if that path has not become another project since.
            match was.filter(|was| !was.is_root() && projects.of(&tag.place) == tag.project) {
                Some(was) => {
                    self.follow(user, &was, folder).await?;
                    disk.share(&[&was, folder]).await;
                }
                None => self.record(vec![projects.set(&place, &tag.project, now_us())]).await?,
            }
            project = tag.project;
        }
        let (path, tagged) = (folder.clone(), project.clone());
        seen.note(
            folder,
            disk.run_now(move |contents| Ok(contents.tag_folder(&path, tagged)))
                .await?,
        );
        Ok((project != place).then_some(project))
    }

    /// Records a rename that has happened on the disk.
    async fn follow(&self, user: &str, from: &ApiPath, to: &ApiPath) -> Result<(), Error> {
        let (disk, paths) = (self.homes.of(user), [from.clone(), to.clone()]);
        let served = [from, to].map(|path| path.below(disk.root()));
        let found = disk.run_now(move |contents| {
            let (is_used, tag) = (contents.is_used_folder(&paths[1]), contents.folder_tag(&paths[1]));
            Ok((paths.map(|path| contents.real_entry(&path)), is_used, tag))
        });
        let ((real, is_used, tag), state) = (found.await?, self.cluster.view());
        let (rename, projects) = (Rename { served, real }, self.projects(&state));
        let mut relocation = rename.relocation(&state, &self.homes);
        let [from, to] = &rename.real;
        // Another gateway on the same disk may have recorded it already.
        if is_used && tag.is_none_or(|tag| tag.project != projects.of(to)) {
            relocation.extend(projects.rename(from, to, now_us()));
        }
        self.record(relocation).await
    }

    async fn record(&self, commands: Vec<ControlCommand>) -> Result<(), Error> {
        Ok(Box::pin(self.cluster.control.change_together(commands, CONTROL_WITHIN)).await?)
    }

    fn projects<'a>(&'a self, state: &'a ControlState) -> Projects<'a> {
        let homes = &self.homes;
        Projects { state, homes }
    }
}

fn owners(state: &ControlState) -> BTreeSet<String> {
    state
        .kernels
        .values()
        .map(|kernel| kernel.spec.owner().to_owned())
        .collect()
}

/// The id of a notebook's session, and the notebook.
fn notebook_of(session: &SessionRecord) -> Option<(String, ApiPath)> {
    let path = ApiPath::parse(&session.path).ok()?;
    (session.kind == "notebook" && path.is_notebook()).then(|| (session.id.clone(), path))
}

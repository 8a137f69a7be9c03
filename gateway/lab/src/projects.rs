//! The extensions that a user's projects have installed. Hosts have their files, and only that user's pages load them.
//!
//! A page has the extensions of the user's own kernels, and those of earlier ones. The control state keeps their places, so that every gateway
//! finds their files, also when those kernels have ended.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use actix_web::http::header::{CACHE_CONTROL, CONTENT_SECURITY_POLICY, ETAG, IF_NONE_MATCH};
use actix_web::{HttpRequest, HttpResponse, web};
use futures_util::future::join_all;
use futures_util::stream;
use nbos_control::{ControlState, Documents, KernelRecord};
use nbos_mesh::PeerState;
use nbos_protocol::{EXTENSIONS_PATH, ExtensionPiece, ExtensionRequest, KernelId, NodeName, ProjectExtension};
use nbos_web::{Caller, Error};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::Lab;
use crate::files::{OWN, UNTIL_CHANGED};
use crate::installed::{Extension, Installed, Schema};

const LIST_WITHIN: Duration = Duration::from_secs(3);
const READ_WITHIN: Duration = Duration::from_secs(20);

/// The places of a user's extensions, by their names.
type Places = BTreeMap<String, Place>;

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Place {
    environment: PathBuf,
    /// The hosts that have the same version of it.
    hosts: Vec<NodeName>,
}

/// An extension as hosts have described it.
struct Found {
    extension: Extension,
    schemas: Vec<(String, String)>,
    place: Place,
}

/// `POST /lab/api/extensions`: the extensions that a new page would get from the caller's projects.
pub(crate) async fn look(lab: web::Data<Lab>, caller: Caller) -> Result<HttpResponse, Error> {
    let found = lab.look(caller.name(), "").await?;
    let entries: Vec<&Value> = found.iter().map(|it| &it.entry).collect();
    Ok(HttpResponse::Ok().json(entries))
}

impl Lab {
    /// The extensions for a new page of the user, which shows this notebook.
    pub(crate) async fn of_projects(&self, user: &str, notebook: &str) -> Vec<Extension> {
        // The page of a user without extensions waits for no host. It asks by itself later, and after an installation.
        if places(&self.state(), user).is_empty() {
            return Vec::new();
        }
        self.look(user, notebook).await.unwrap_or_default()
    }

    /// The schemas of their settings.
    pub(crate) async fn schemas_of_projects(&self, installed: &Installed, user: &str) -> BTreeMap<String, Schema> {
        let known = places(&self.state(), user);
        let (found, _) = self.find(installed, &[], None, &known).await;
        let mut schemas = BTreeMap::new();
        for it in found {
            for (plugin, text) in &it.schemas {
                let id = format!("{}:{plugin}", it.extension.name);
                let schema = Schema::new(text.as_bytes(), "N/A", installed.overrides.get(&id));
                schemas.extend(schema.map(|schema| (id, schema)));
            }
        }
        schemas
    }

    /// The name and the place of the user's extension whose name this path begins with.
    pub(crate) fn place_of(&self, user: &str, path: &str) -> Option<(String, Place)> {
        let mut all = places(&self.state(), user).into_iter();
        all.find(|(name, _)| Path::new(path).starts_with(name))
    }

    /// Asks the hosts, and keeps the places that they name.
    async fn look(&self, user: &str, notebook: &str) -> Result<Vec<Extension>, Error> {
        let state = self.state();
        let kernels: Vec<_> = state.kernels.values().filter(|it| it.spec.owner() == user).collect();
        let mut sessions = state.sessions.values().filter(|it| it.path == notebook);
        let shown = sessions.find_map(|it| kernels.iter().find(|kernel| kernel.id == it.kernel));
        let known = places(&state, user);
        let (found, heard) = self
            .find(self.installed()?, &kernels, shown.map(|it| it.id), &known)
            .await;
        let mut now = known.clone();
        now.retain(|_, place| !place.hosts.iter().any(|host| heard.contains(host)));
        now.extend(found.iter().map(|it| (it.extension.name.clone(), it.place.clone())));
        if now != known {
            let text = serde_json::to_string(&now).unwrap_or_default();
            // Without the control nodes, the places that are known already still serve.
            let _ = self
                .control
                .put_document(document(user), text.into(), LIST_WITHIN)
                .await;
        }
        Ok(found.into_iter().map(|it| it.extension).collect())
    }

    /// Gives the hosts that have answered too. Of two extensions with one name, that of the `shown` kernel counts, and else the known one,
    /// because an open page may still need its files.
    async fn find(
        &self,
        installed: &Installed,
        kernels: &[&KernelRecord],
        shown: Option<KernelId>,
        known: &Places,
    ) -> (Vec<Found>, BTreeSet<NodeName>) {
        let of_kernels = kernels.iter().flat_map(|it| it.placements()).map(|it| &it.host);
        let hosts: BTreeSet<_> = of_kernels.chain(known.values().flat_map(|it| &it.hosts)).collect();
        // The admin can start kernels in other users' folders, whose scripts must not get the admin's login.
        let has_no_home = kernels.iter().any(|it| it.spec.home().is_none());
        let request = ExtensionRequest::List {
            kernels: shown.into_iter().chain(kernels.iter().map(|it| it.id)).collect(),
            environments: known.values().map(|it| it.environment.clone()).collect(),
            not_below: has_no_home.then(|| self.options.homes.clone()),
        };
        let ask = async |host: &NodeName| {
            let answer = self.mesh.ask(host, EXTENSIONS_PATH, &request, LIST_WITHIN).await;
            answer.ok().map(|all: Vec<ProjectExtension>| (host.clone(), all))
        };
        let answers = join_all(hosts.into_iter().filter(|host| self.is_up(host)).map(ask)).await;
        let (mut all, mut heard) = (Vec::new(), BTreeSet::new());
        for (host, extensions) in answers.into_iter().flatten() {
            all.extend(extensions.into_iter().map(|it| (it, host.clone())));
            heard.insert(host);
        }
        all.sort_by_key(|(it, _)| {
            let is_shown = shown.is_some() && it.kernel == shown;
            let is_known = known
                .get(&it.name)
                .is_some_and(|place| place.environment == it.environment);
            Reverse((is_shown, is_known, it.changed))
        });
        let mut found: Vec<Found> = Vec::new();
        for (it, _) in &all {
            let is_taken =
                found.iter().any(|other| other.extension.name == it.name) || is_reserved(installed, &it.name);
            let Some(extension) = Extension::of_project(it).filter(|_| !is_taken) else {
                continue;
            };
            let same = all
                .iter()
                .filter(|(other, _)| other.environment == it.environment && other.package == it.package);
            let hosts: BTreeSet<NodeName> = same.map(|(_, host)| host.clone()).collect();
            found.push(Found {
                extension,
                schemas: it.schemas.clone(),
                place: Place {
                    environment: it.environment.clone(),
                    hosts: hosts.into_iter().collect(),
                },
            });
        }
        (found, heard)
    }

    /// The state as it is known now: a page does not wait for the control nodes.
    fn state(&self) -> Arc<ControlState> {
        self.control.watch().borrow().clone()
    }

    fn is_up(&self, host: &NodeName) -> bool {
        matches!(self.mesh.peer_state(host), PeerState::Up { .. })
    }

    async fn read(&self, host: &NodeName, place: &Place, path: &str, at: u64) -> Option<ExtensionPiece> {
        let request = ExtensionRequest::Read {
            environment: place.environment.clone(),
            path: path.to_owned(),
            at,
        };
        self.mesh.ask(host, EXTENSIONS_PATH, &request, READ_WITHIN).await.ok()?
    }
}

/// Sends a file from the first host that has it. The next piece is fetched when the browser has taken the last one.
pub(crate) async fn send(
    request: &HttpRequest,
    lab: web::Data<Lab>,
    mut place: Place,
    path: String,
) -> Option<HttpResponse> {
    place.hosts.retain(|host| lab.is_up(host));
    place.hosts.sort_by_key(|host| host != lab.mesh.local());
    for host in place.hosts.clone() {
        let Some(first) = lab.read(&host, &place, &path, 0).await else {
            continue;
        };
        let (size, tag) = (first.size, format!("\"{}\"", first.stamp));
        if request.headers().get(IF_NONE_MATCH).is_some_and(|known| *known == tag) {
            return Some(HttpResponse::NotModified().finish());
        }
        let ending = path.rsplit('.').next().unwrap_or_default();
        let mut response = HttpResponse::Ok();
        response.content_type(actix_files::file_extension_to_mime(ending));
        response
            .insert_header((CACHE_CONTROL, UNTIL_CHANGED))
            .insert_header((ETAG, tag));
        // A link with its owner's token opens this file in any browser, where it must not get that browser's login. A script is only
        // shown then, and would not start as a worker under this policy.
        if !["js", "mjs"].contains(&ending) {
            response.insert_header((CONTENT_SECURITY_POLICY, "frame-ancestors 'self'; sandbox allow-scripts"));
        }
        let pieces = stream::try_unfold(0, move |at| {
            let (lab, host, place, path, first) =
                (lab.clone(), host.clone(), place.clone(), path.clone(), first.clone());
            async move {
                if at >= size {
                    return Ok(None);
                }
                let piece = match at {
                    0 => Some(first),
                    _ => lab
                        .read(&host, &place, &path, at)
                        .await
                        .filter(|it| it.stamp == first.stamp),
                };
                let bytes = piece
                    .ok_or_else(|| io::Error::other("the file has changed, or its host is away"))?
                    .bytes;
                let next = at + bytes.len() as u64;
                Ok::<_, io::Error>(Some((bytes, next)))
            }
        });
        return Some(response.no_chunking(size).streaming(pieces));
    }
    None
}

/// The extensions of nbos, and those that come with JupyterLab's files, fit no other version of them.
fn is_reserved(installed: &Installed, name: &str) -> bool {
    let mut bundled = installed
        .extensions
        .iter()
        .filter(|it| it.dir.starts_with(&installed.root));
    OWN.iter().any(|own| own.name == name) || bundled.any(|it| it.name == name)
}

fn document(user: &str) -> String {
    format!("{}/places", Documents::shelf_of(user, "extensions"))
}

fn places(state: &ControlState, user: &str) -> Places {
    let kept = state.documents.get(&document(user));
    kept.and_then(|kept| serde_json::from_str(&kept.text).ok())
        .unwrap_or_default()
}

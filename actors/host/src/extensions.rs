//! Reads the front-end extensions of this host's projects for gateways.
//!
//! Users write these directories, and the node can read more than they can. So no link in an environment is followed, and all sizes are bounded.

use std::fs::{self, File};
use std::io::Read;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};

use nbos_isolation::Links;
use nbos_mesh::{Post, Responder};
use nbos_protocol::{EXTENSIONS_PATH, ExtensionPiece, ExtensionRequest, KernelId, ProjectExtension};
use nbos_python::Owner;
use nbos_supervision::{ChildSpec, Restart};
use ractor::{Actor, ActorProcessingErr, ActorRef};

use crate::Arguments;

/// The directory of prebuilt extensions in an environment.
const BELOW: &str = "share/jupyter/labextensions";

/// The most bytes of one answer to `Read`. The mesh sends so many in one message.
const PIECE: u64 = 512 << 10;

/// The most bytes of all `package.json` files and schemas in one answer to `List`. An extension has some 5 KiB of them.
const MAX_TEXTS: u64 = 4 << 20;

/// The most names that are read of one directory.
const MAX_ENTRIES: usize = 64;

pub(crate) struct Extensions;

impl Extensions {
    pub(crate) fn child(arguments: Arguments) -> ChildSpec {
        ChildSpec::actor("extensions", "extensions", Restart::Permanent, || Self, arguments)
    }
}

impl Actor for Extensions {
    type Msg = Post;
    type State = Arguments;
    type Arguments = Arguments;

    async fn pre_start(&self, myself: ActorRef<Post>, host: Arguments) -> Result<Arguments, ActorProcessingErr> {
        host.services.mesh.register(EXTENSIONS_PATH, myself.get_derived());
        Ok(host)
    }

    async fn handle(&self, _: ActorRef<Post>, post: Post, host: &mut Arguments) -> Result<(), ActorProcessingErr> {
        if let Some((request, responder)) = post.0.question() {
            let host = host.clone();
            tokio::task::spawn_blocking(move || answer(&host, request, responder));
        }
        Ok(())
    }
}

fn answer(host: &Arguments, request: ExtensionRequest, responder: Responder) {
    match request {
        ExtensionRequest::List {
            kernels,
            environments,
            not_below,
        } => {
            let of_kernel = |kernel| Some((Some(kernel), environment_of(host, kernel, not_below.as_deref())?));
            let known = environments.into_iter().map(|environment| (None, environment));
            let (mut seen, mut found, mut room) = (Vec::new(), Vec::new(), MAX_TEXTS);
            for (kernel, environment) in kernels.into_iter().filter_map(of_kernel).chain(known) {
                if !seen.contains(&environment) {
                    found.extend(list(kernel, &environment, &mut room));
                    seen.push(environment);
                }
            }
            responder.answer(&found);
        }
        ExtensionRequest::Read { environment, path, at } => responder.answer(&read(&environment, &path, at)),
        _ => {}
    }
}

/// The environment that the kernel's Python process gets on this host.
fn environment_of(host: &Arguments, kernel: KernelId, not_below: Option<&Path>) -> Option<PathBuf> {
    let (options, state) = (&host.services.options, host.control.watch().borrow().clone());
    let spec = &state.spec_of(state.kernels.get(&kernel)?);
    let cwd = options.working_directory(kernel, spec, Path::is_dir);
    let mut environments = options.environments_of(&Owner::of_spec(spec, cwd.as_deref()))?;
    let project = cwd.or_else(|| std::env::current_dir().ok())?.canonicalize().ok()?;
    // A shared folder's notebooks are other people's, so their extensions stay out of the admin's page.
    if spec.home().is_none() && host.services.pythons.folders().around(&project).is_some() {
        return None;
    }
    // A folder that was moved out of there has brought its packages along.
    let is_below = |dir: &Path| project.starts_with(dir) || spec.project().is_some_and(|it| it.starts_with(dir));
    if not_below.is_some_and(|dir| is_below(dir.canonicalize().as_deref().unwrap_or(dir))) {
        return None;
    }
    if !options.is_isolated() {
        // The admin's way to the state directory may have links.
        environments.below = environments.below.canonicalize().ok()?;
    }
    let python = host.services.pythons.has(&spec.name).then_some(spec.name.as_str());
    Some(environments.of_spec(spec, &project, python))
}

fn list(kernel: Option<KernelId>, environment: &Path, room: &mut u64) -> Vec<ProjectExtension> {
    let root = environment.join(BELOW);
    let with_scope = |name: String| match name.starts_with('@') {
        true => names(&root.join(&name))
            .iter()
            .map(|it| format!("{name}/{it}"))
            .collect(),
        false => vec![name],
    };
    let extension = |name: String| {
        let (dir, mut found) = (root.join(&name), ProjectExtension::default());
        (found.package, found.changed) = text(&dir.join("package.json"), room)?;
        let schemas = dir.join("schemas").join(&name);
        let schema = |file: String| {
            Some((
                file.strip_suffix(".json")?.to_owned(),
                text(&schemas.join(&file), room)?.0,
            ))
        };
        found.schemas = names(&schemas).into_iter().filter_map(schema).collect();
        (found.kernel, found.environment, found.name) = (kernel, environment.to_owned(), name);
        Some(found)
    };
    let all = names(&root).into_iter().flat_map(with_scope);
    all.take(MAX_ENTRIES).filter_map(extension).collect()
}

fn names(dir: &Path) -> Vec<String> {
    let Ok(dir) = Links::Refused.existing(dir) else {
        return Vec::new();
    };
    let entries = fs::read_dir(&dir).into_iter().flatten().take(MAX_ENTRIES).flatten();
    entries.filter_map(|it| it.file_name().into_string().ok()).collect()
}

/// The text of a file and its time, if there is room for it.
fn text(path: &Path, room: &mut u64) -> Option<(String, i64)> {
    let (file, mut text) = (open(path)?, String::new());
    let about = file.metadata().ok()?;
    *room = room.checked_sub(about.len())?;
    file.take(about.len()).read_to_string(&mut text).ok()?;
    Some((text, about.mtime()))
}

fn read(environment: &Path, path: &str, at: u64) -> Option<ExtensionPiece> {
    let file = open(&environment.join(format!("{BELOW}/{path}")))?;
    let about = file.metadata().ok()?;
    let mut bytes = vec![0; usize::try_from(about.len().checked_sub(at)?.min(PIECE)).ok()?];
    file.read_exact_at(&mut bytes, at).ok()?;
    let mut piece = ExtensionPiece::default();
    (piece.bytes, piece.size) = (bytes.into(), about.len());
    piece.stamp = format!("{:x}-{:x}-{:x}", about.len(), about.mtime(), about.mtime_nsec());
    Some(piece)
}

/// Opens an ordinary file. A pipe would hold the thread for ever.
fn open(path: &Path) -> Option<File> {
    let file = Links::Refused.existing(path).ok().filter(|file| file.is_file())?;
    File::open(&file).ok()
}

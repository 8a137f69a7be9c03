//! What must not be known outside: the clients' token and the secret that nodes prove to each other.

use std::fmt;
use std::fs;
use std::io;

use nbos_protocol::internal::ErrorCode;

use crate::config::{Config, Role};
use crate::state_dir::{Error, StateDir, write_private};

/// Bytes of a generated secret: 256 bits, as strong as the hash that is keyed with it.
const SECRET_BYTES: usize = 32;

/// A file of `secrets/`.
#[derive(Clone, Copy, Debug)]
struct Kept {
    name: &'static str,
    /// Fewest characters.
    min: usize,
}

/// Tokens are guessed over the network, one request a try: eight characters are out of reach.
const STRONG_TOKEN: usize = 8;
/// The length that a token needs depends on where the gateways listen, so [`Secret::check_strength`] looks at it.
const TOKEN: Kept = Kept { name: "token", min: 1 };
/// A recorded handshake lets an attacker try secrets without asking a node.
const MESH: Kept = Kept { name: "mesh", min: 16 };
/// The mesh secret that a node accepts too, while the secret is being changed.
const NEXT_MESH: Kept = Kept {
    name: "mesh.next",
    ..MESH
};

/// Begins a mesh secret that carries on the hash seed of an earlier one: `seed-NUMBER.RANDOM`.
const SEED: &str = "seed-";

/// A text that is never logged.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(String);

impl Secret {
    pub fn new(text: impl Into<String>) -> Self {
        Self(text.into())
    }

    /// The text itself, for the place where it is compared or sent.
    pub fn expose(&self) -> &str {
        &self.0
    }

    /// The mesh secret as the mesh uses it. Clusters with different names refuse each other.
    pub(crate) fn of_mesh(&self, cluster: &str) -> nbos_mesh::Secret {
        nbos_mesh::Secret::new(format!("{cluster}/{}", self.0).into_bytes())
    }

    /// The `PYTHONHASHSEED` that belongs to a mesh secret. It is the same on every node, also on one that has only a later secret.
    pub(crate) fn hash_seed(&self) -> u32 {
        let carried = || self.0.strip_prefix(SEED)?.split_once('.')?.0.parse().ok();
        carried().unwrap_or_else(|| {
            let seed = blake3::derive_key("nbos 2026 hash seed of kernels", self.0.as_bytes());
            u32::from_le_bytes([seed[0], seed[1], seed[2], seed[3]])
        })
    }

    /// Refuses a short token if a gateway of this cluster listens beyond loopback. Otherwise it gives the warning for a short token.
    #[doc(hidden)]
    pub fn check_strength(&self, config: &Config) -> Result<Option<String>, Error> {
        let Err(weak) = check_length("the token (given, or kept in secrets/token)", &self.0, STRONG_TOKEN) else {
            return Ok(None);
        };
        let mut gateways = config.nodes.iter().filter_map(|node| node.gateway);
        if gateways.any(|address| !address.ip().is_loopback()) {
            return Err(weak);
        }
        Ok(Some(format!(
            "{}: {weak}; it works only while every gateway listens on loopback",
            ErrorCode::SecretWeak
        )))
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(…)")
    }
}

/// The secrets of one cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Secrets {
    /// Proves a Jupyter client or `nbos` command to every gateway.
    pub token: Secret,
    /// Proves a node to the other nodes.
    pub mesh: Secret,
}

/// Whether a node serves clients, who present the token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Clients {
    Served,
    None,
}

impl Secrets {
    /// The secrets of the node `name`. Only a node that is a whole new cluster makes its secrets: no other node has them yet.
    #[doc(hidden)]
    pub fn for_node(state: &StateDir, config: &Config, name: &str) -> Result<Self, Error> {
        let serves = config.node(name).is_some_and(|node| node.has(Role::Gateway));
        // A host that has joined is alone in its file too. It would hand a token of its own making to gateways that join there.
        let is_alone = config.nodes.len() == 1 && serves;
        if is_alone && !state.has_log_of(name) {
            return Self::open(state, None);
        }
        Self::shared(state, if serves { Clients::Served } else { Clients::None })
    }

    /// Checks the token before gateways start with it.
    pub(crate) fn check_token(&self, config: &Config) -> Result<(), Error> {
        if let Some(warning) = self.token.check_strength(config)? {
            tracing::warn!("{warning}");
        }
        Ok(())
    }

    /// The secrets of a cluster that is this state directory's alone: missing ones are generated. A `token` that is given replaces the
    /// kept one.
    pub fn open(state: &StateDir, token: Option<&str>) -> Result<Self, Error> {
        let token = match token.map(str::trim) {
            Some(given) => {
                check_length("the given token", given, TOKEN.min)?;
                keep(state, TOKEN, given.to_owned())?
            }
            None => kept_or_new(state, TOKEN)?,
        };
        Ok(Self {
            token,
            mesh: kept_or_new(state, MESH)?,
        })
    }

    /// Writes a successor of the mesh secret to `secrets/mesh.next`, unless one is there, and gives that path. Sessions keep their hashes
    /// with it.
    pub fn make_next_mesh(state: &StateDir) -> Result<String, Error> {
        let (seed, path) = (
            Self::shared(state, Clients::None)?.mesh.hash_seed(),
            path(state, NEXT_MESH),
        );
        if Self::next_mesh(state)?.is_none() {
            let random = generate().map_err(|source| Error::Io {
                path: path.clone(),
                source,
            })?;
            keep(state, NEXT_MESH, format!("{SEED}{seed}.{random}"))?;
        }
        Ok(path)
    }

    pub(crate) fn next_mesh(state: &StateDir) -> Result<Option<Secret>, Error> {
        kept(state, NEXT_MESH)
    }

    /// The secrets that a node shares with others. None is generated: the others would refuse the node, or clients be refused by it.
    pub(crate) fn shared(state: &StateDir, clients: Clients) -> Result<Self, Error> {
        let needed = |file: Kept| {
            kept(state, file)?.ok_or_else(|| Error::NoSecret {
                path: path(state, file),
            })
        };
        let token = match clients {
            Clients::Served => needed(TOKEN)?,
            // Hosts are often given the mesh secret alone.
            Clients::None => Secret::new(""),
        };
        Ok(Self {
            token,
            mesh: needed(MESH)?,
        })
    }
}

/// A generated secret replaces an empty one too, which a full disk may have left.
fn kept_or_new(state: &StateDir, file: Kept) -> Result<Secret, Error> {
    match kept(state, file)? {
        Some(secret) => Ok(secret),
        None => {
            let fresh = generate().map_err(|source| Error::Io {
                path: path(state, file),
                source,
            })?;
            keep(state, file, fresh)
        }
    }
}

/// The secret of a file, if it has one.
fn kept(state: &StateDir, file: Kept) -> Result<Option<Secret>, Error> {
    let place = state.secret_file(file.name)?;
    nbos_private::narrow(&place);
    let text = match fs::read_to_string(&place) {
        Ok(text) => text,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(source) => {
            return Err(Error::Io {
                path: path(state, file),
                source,
            });
        }
    };
    let text = text.trim();
    if text.is_empty() {
        return Ok(None);
    }
    if nbos_private::is_open_to_all(&place) {
        return Err(Error::WeakSecret {
            what: path(state, file),
            why: "every account of this machine can read it, and its mode cannot be changed from here".into(),
        });
    }
    check_length(&path(state, file), text, file.min)?;
    Ok(Some(Secret::new(text)))
}

fn keep(state: &StateDir, file: Kept, text: String) -> Result<Secret, Error> {
    write_private(&state.secret_file(file.name)?, text.as_bytes())?;
    Ok(Secret(text))
}

fn check_length(what: &str, text: &str, min: usize) -> Result<(), Error> {
    let length = text.chars().count();
    if length >= min {
        return Ok(());
    }
    Err(Error::WeakSecret {
        what: what.to_owned(),
        why: format!("it needs at least {min} characters and has {length}"),
    })
}

fn path(state: &StateDir, file: Kept) -> String {
    state.root().join("secrets").join(file.name).display().to_string()
}

pub(crate) fn generate() -> io::Result<String> {
    let mut bytes = [0; SECRET_BYTES];
    getrandom::fill(&mut bytes).map_err(io::Error::other)?;
    Ok(bytes.iter().map(|byte| format!("{byte:02x}")).collect())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    fn state() -> (tempfile::TempDir, StateDir) {
        let dir = tempfile::tempdir().unwrap();
        let state = StateDir::open(dir.path()).unwrap();
        (dir, state)
    }

    #[test]
    fn kept_between_starts_and_never_printed() {
        let (_dir, state) = state();
        let first = Secrets::open(&state, None).unwrap();
        assert_eq!(first.token.expose().len(), 64);
        assert_ne!(first.token, first.mesh);
        assert_eq!(Secrets::open(&state, None).unwrap(), first);
        assert_eq!(Secrets::shared(&state, Clients::Served).unwrap(), first);
        assert!(!format!("{first:?}").contains(first.token.expose()));
    }

    #[test]
    fn a_given_token_stays() {
        let (_dir, state) = state();
        let mesh = Secrets::open(&state, None).unwrap().mesh;
        // Eight characters, as in state directories of released versions.
        let given = Secrets::open(&state, Some("released\n")).unwrap();
        assert_eq!(given.token.expose(), "released");
        let again = Secrets::open(&state, None).unwrap();
        assert_eq!((again.token.expose(), again.mesh), ("released", mesh));
    }

    #[test]
    fn a_short_token_is_refused_only_where_a_gateway_listens_beyond_loopback() {
        let (_dir, state) = state();
        let gateways = |second: &str| {
            let node = |at| format!("[[node]]\nname = 'g'\nroles = ['gateway']\ngateway = '{at}:8888'\n");
            Config::parse(&(node("127.0.0.1") + &node(second))).unwrap()
        };
        let (closed, open) = (gateways("[::1]"), gateways("0.0.0.0"));
        assert_eq!(Secrets::open(&state, Some(" ")).unwrap_err().code(), "NB0126");
        let given = Secrets::open(&state, Some("xyz")).unwrap();
        assert_eq!(Secrets::shared(&state, Clients::Served).unwrap(), given);
        let warning = given.token.check_strength(&closed).unwrap().expect("a warning");
        let refused = given.token.check_strength(&open).unwrap_err();
        assert_eq!(refused.code(), "NB0126");
        for text in [warning, refused.to_string()] {
            assert!(
                text.contains("8 characters and has 3") && !text.contains("xyz"),
                "{text}"
            );
        }
        assert_eq!(Secret::new("released").check_strength(&open).unwrap(), None);
    }

    #[test]
    fn a_short_mesh_secret_is_refused() {
        let (_dir, state) = state();
        Secrets::open(&state, None).unwrap();
        fs::write(state.secret_file("mesh").unwrap(), "x-y").unwrap();
        for error in [
            Secrets::open(&state, None).unwrap_err(),
            Secrets::shared(&state, Clients::Served).unwrap_err(),
        ] {
            assert_eq!(error.code(), "NB0126");
            assert!(error.to_string().contains("secrets/mesh"), "{error}");
            assert!(!error.to_string().contains("x-y"), "the secret is shown: {error}");
        }
    }

    #[test]
    fn open_files_are_closed() {
        let (_dir, state) = state();
        let first = Secrets::open(&state, None).unwrap();
        let path = state.secret_file("mesh").unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o644)).unwrap();
        assert_eq!(Secrets::shared(&state, Clients::Served).unwrap(), first);
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
    }

    #[test]
    fn a_node_makes_no_secret_of_its_own() {
        let (_dir, state) = state();
        Secrets::open(&state, None).unwrap();
        let (token, mesh) = (state.secret_file("token").unwrap(), state.secret_file("mesh").unwrap());
        fs::write(&token, "").unwrap();
        let error = Secrets::shared(&state, Clients::Served).unwrap_err();
        assert_eq!(error.code(), "NB0125");
        assert!(error.to_string().contains("secrets/token"), "{error}");
        Secrets::shared(&state, Clients::None).expect("a host without clients needs no token");
        fs::remove_file(&mesh).unwrap();
        assert_eq!(Secrets::shared(&state, Clients::None).unwrap_err().code(), "NB0125");
        assert!(!mesh.exists() && fs::read(&token).unwrap().is_empty());
    }
}

//! Paths that lead into shared folders. Landlock has the last word on writes; these checks give the clear answer before half of a change.

use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd;
use std::path::Path;

use nbos_isolation::internal::{Grant, Right};
use nbos_web::Error;

use crate::homes::confine;
use crate::resolve::{failed, open, real};
use crate::{ApiPath, Contents};

impl Contents {
    /// The shared folder that a path leads into, by whichever links.
    pub(crate) fn folder_of(&self, path: &ApiPath) -> Option<&Grant> {
        self.folder_around(&path.below(&self.root))
    }

    pub(crate) fn folder_of_open(&self, file: &File) -> Option<&Grant> {
        self.folder_around(Path::new(&format!("/proc/self/fd/{}", file.as_raw_fd())))
    }

    pub(crate) fn is_read_only(&self, path: &ApiPath) -> bool {
        self.folder_of(path).is_some_and(|grant| grant.right < Right::Write)
    }

    pub(crate) fn begin_change(&self, path: &ApiPath) -> Result<(), Error> {
        self.begin(&[(path, Right::Write)])
    }

    /// Refuses to write where the user may only read. Another user can swap a link into a shared folder after the check of a path, so work
    /// that enters one loses the rest of this user's files, until its thread ends.
    pub(crate) fn begin(&self, needs: &[(&ApiPath, Right)]) -> Result<(), Error> {
        let (mut places, mut entered) = (Vec::new(), None);
        for &(path, right) in needs {
            let place = path.below(&self.root);
            let folders = place.ancestors().filter_map(|above| self.folder_around(above));
            match folders.last() {
                Some(folder) if folder.right < right => {
                    return Err(Error::FileDenied(format!(
                        "{path} (you may only read this shared folder)"
                    )));
                }
                Some(folder) => {
                    places.push((folder.path.clone(), right));
                    entered = Some(path);
                }
                None => places.extend(
                    real(&place)
                        .ancestors()
                        .find(|it| it.is_dir())
                        .map(|it| (it.to_owned(), right)),
                ),
            }
        }
        entered.map_or(Ok(()), |path| confine(places).map_err(failed(path)))
    }

    /// Another user may have made a link in a shared folder, as for a checkpoint. It must not lead a save to this user's other files.
    pub(crate) fn leaves_folder(&self, place: &Path, found: &Path) -> bool {
        let is_left = |above| self.folder_around(above).is_some_and(|it| !found.starts_with(&it.path));
        place != found
            && place
                .ancestors()
                .skip(1)
                .take_while(|above| *above != self.root)
                .any(is_left)
    }

    /// Goes through the open file, because Landlock does not restrict a change of modes.
    pub(crate) fn set_mode(&self, place: &Path, mode: fs::Permissions) -> io::Result<()> {
        let file = open(place)?;
        match self.folder_of_open(&file) {
            Some(grant) if grant.right < Right::Write => Err(io::ErrorKind::PermissionDenied.into()),
            Some(_) | None => file.set_permissions(mode),
        }
    }

    fn folder_around(&self, place: &Path) -> Option<&Grant> {
        let found = (!self.shared.is_empty()).then(|| real(place))?;
        self.shared.iter().find(|grant| found.starts_with(&grant.path))
    }
}

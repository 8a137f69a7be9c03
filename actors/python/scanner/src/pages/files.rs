//! Private mappings of files, in which libraries leave the weights that they load. A write to the file shows in such a mapping without a
//! fault, so its fingerprints also end with each change of the file's times.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::time::{Duration, SystemTime};

use super::mappings::{self, Mapping};
use super::{Span, common};

/// Two writes within this time can leave the same times on a file.
const GRAIN: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(super) struct Files(Vec<(Mapping, Option<Stamp>)>);

/// The time of a file's last change, and its length.
type Stamp = (Duration, u64);

impl Files {
    /// These mappings are registered now, and replace all earlier ones in `whole`.
    pub(super) fn replace(&mut self, whole: &Span, mappings: Vec<Mapping>) {
        for (old, stamp) in std::mem::take(&mut self.0) {
            let rests = [0..whole.start, whole.end..usize::MAX].map(|it| common(&it, &old.span));
            for span in rests.into_iter().filter(|it| !it.is_empty()) {
                self.0.push((Mapping { span, ..old.clone() }, stamp));
            }
        }
        self.0
            .extend(mappings.into_iter().filter(Mapping::has_file).map(|it| (it, None)));
    }

    pub(super) fn overlap(&self, buffer: &Span) -> bool {
        self.0.iter().any(|(it, _)| !common(&it.span, buffer).is_empty())
    }

    /// Tells `changed` of each mapping of this buffer whose file has changed. Fails if the next change could go unnoticed.
    pub(super) fn check(&mut self, buffer: &Span, mut changed: impl FnMut(&Span)) -> io::Result<()> {
        for (mapping, old) in self.0.iter_mut().filter(|(it, _)| !common(&it.span, buffer).is_empty()) {
            let now = stamp_of(mapping);
            if now != *old {
                changed(&mapping.span);
                // Only the first write to a page of a shared mapping sets the times.
                *old = now.filter(|_| mappings::is_shared(mapping.inode).is_ok_and(|it| !it));
            }
            old.ok_or(io::ErrorKind::ResourceBusy)?;
        }
        Ok(())
    }
}

/// None for a file that has just changed, or has lost its name.
fn stamp_of(mapping: &Mapping) -> Option<Stamp> {
    let file = fs::metadata(&mapping.path)
        .ok()
        .filter(|it| it.ino() == mapping.inode)?;
    let changed = Duration::new(file.ctime().try_into().ok()?, file.ctime_nsec().try_into().ok()?);
    (changed + GRAIN < SystemTime::UNIX_EPOCH.elapsed().ok()?).then_some((changed, file.len()))
}

//! A session's state apart from its kernel: forks, exports and backups begin with it.

use std::collections::BTreeSet;

use nbos_mesh::codec;
use nbos_protocol::internal::{ErrorCode, Gaps};
use nbos_protocol::{Pinned, Refusal};
use serde::{Deserialize, Serialize};

use crate::{BlobId, Group};

/// A new kernel takes its image as one entry of its log, and an entry has at most 32 MiB.
const MAX_IMAGE: usize = 31 << 20;

/// Keys of groups that can hold secrets although no variable shows them.
const SECRETS: [&str; 2] = ["@environ", "@ipython.db"];

/// How the keys of installed packages begin.
const PACKAGE: &str = "@package:";

/// How the keys begin of the groups that have the files of a project and of its packages.
const FILES: [&str; 3] = [PACKAGE, "@packed:", "@file:"];

/// This group names a version of the cluster's index of files, which means nothing in another cluster.
const FILES_VERSION: &str = "@files";

/// These groups have the code with which a cut cell goes on, and the choice of `%nbos durable`.
const OF_AUTHOR: [&str; 2] = ["@save", "@durable"];

/// How the keys begin of the groups that have the text of cells and their last results.
const CELLS: [&str; 2] = ["@in:", "@last"];

/// All that a new Python process needs to hold a session, without the bytes of its chunks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Image {
    /// The groups, in the order in which a new process applies them.
    pub groups: Vec<Group>,
    /// The variables whose objects stay behind.
    pub pinned: Vec<Pinned>,
    pub execution_count: u64,
}

impl Image {
    pub fn new(groups: Vec<Group>, pinned: Vec<Pinned>, execution_count: u64) -> Self {
        Self {
            groups,
            pinned,
            execution_count,
        }
    }

    /// The distinct chunks, in the order of their first use.
    pub fn chunks(&self) -> Vec<BlobId> {
        let mut seen = BTreeSet::new();
        let all = self.groups.iter().flat_map(Group::chunks);
        all.filter(|id| seen.insert(**id)).copied().collect()
    }

    /// The bytes that are in chunks.
    pub fn stored_bytes(&self) -> u64 {
        self.groups.iter().map(Group::stored_bytes).sum()
    }

    /// The names of the packages that the session has installed.
    pub fn packages(&self) -> Vec<String> {
        let names = self.groups.iter().filter_map(|group| group.key.strip_prefix(PACKAGE));
        names.map(str::to_owned).collect()
    }

    /// The image as nodes send it to each other.
    ///
    /// # Errors
    /// `NB0470` when no kernel could begin with it.
    pub fn encode(&self) -> Result<bytes::Bytes, Refusal> {
        let encoded = codec::encode(self).ok().filter(|bytes| bytes.len() <= MAX_IMAGE);
        encoded.ok_or_else(|| {
            let most = MAX_IMAGE >> 20;
            ErrorCode::ImageTooLarge.refusal(format!("the list of the session's variables has more than {most} MiB"))
        })
    }

    /// Drops the parts that have a meaning only in the cluster that made them.
    pub fn leave_cluster(&mut self) {
        self.groups.retain(|group| group.key != FILES_VERSION);
        self.pinned.retain(|pinned| !pinned.is_file());
        for pinned in &mut self.pinned {
            pinned.home.clear();
        }
    }

    /// Drops the parts that belong to the project's directory, or to its author's way of working.
    pub fn leave_project(&mut self) {
        self.leave_cluster();
        self.groups
            .retain(|group| !OF_AUTHOR.contains(&group.key.as_str()) && !begins_with(group, &FILES));
        self.change_gaps(|gaps| gaps.unfinished.iter_mut().for_each(|cell| cell.can_resume = false));
    }

    /// Drops the environment variables and the values of `%store`.
    pub fn drop_secrets(&mut self) {
        self.groups.retain(|group| !SECRETS.contains(&group.key.as_str()));
    }

    /// Drops all other variables, and the text of the cells.
    ///
    /// # Errors
    /// A name that is no variable, or a variable that would bring one that is not named.
    pub fn keep_only(&mut self, names: &[&str]) -> Result<(), String> {
        let is_named = |name: &String| names.contains(&name.as_str());
        self.change_gaps(|gaps| gaps.stale.retain(|name, _| is_named(name)));
        self.pinned.retain(|pinned| is_named(&pinned.name));
        self.groups.retain(|group| {
            let is_wanted = variables(group).next().is_none() || variables(group).any(is_named);
            is_wanted && !begins_with(group, &CELLS)
        });
        self.execution_count = 0;
        let kept = || self.groups.iter().flat_map(variables);
        let is_there = |name: &str| kept().chain(self.pinned.iter().map(|it| &it.name)).any(|it| it == name);
        if let Some(name) = names.iter().find(|name| !is_there(name)) {
            return Err(format!("the session has no variable `{name}`"));
        }
        match kept().find(|name| !is_named(name) && !is_output(name)) {
            Some(name) => Err(format!(
                "`{name}` shares objects with a variable that you named, and would be in the file too: name it as well"
            )),
            None => Ok(()),
        }
    }

    /// The record of all that this state lacks.
    #[doc(hidden)]
    pub fn gaps(&self) -> Gaps {
        let group = self.groups.iter().find(|group| group.key == Gaps::KEY);
        let read = group.and_then(|group| serde_json::from_slice(&group.inline).ok());
        read.unwrap_or_default()
    }

    fn change_gaps(&mut self, change: impl FnOnce(&mut Gaps)) {
        let mut gaps = self.gaps();
        change(&mut gaps);
        if let Some(group) = self.groups.iter_mut().find(|group| group.key == Gaps::KEY) {
            group.inline = serde_json::json!(gaps).to_string().into();
        }
    }
}

fn begins_with(group: &Group, prefixes: &[&str]) -> bool {
    prefixes.iter().any(|prefix| group.key.starts_with(prefix))
}

fn variables(group: &Group) -> impl Iterator<Item = &String> {
    group.names.iter().filter(|name| !name.starts_with('@'))
}

/// IPython keeps a cell's result under names such as `_` and `_12`.
fn is_output(name: &str) -> bool {
    name.starts_with('_') && name.trim_start_matches('_').bytes().all(|byte| byte.is_ascii_digit())
}

#[cfg(test)]
mod tests {
    use nbos_protocol::Subcode;

    use super::*;

    /// Each word is a group: its key, or its variables with commas between them.
    fn image(words: &str) -> Image {
        let group = |word: &str| Group {
            key: word.split(',').next().unwrap().to_owned(),
            names: word
                .split(',')
                .filter(|it| !it.starts_with('@'))
                .map(String::from)
                .collect(),
            rank: 3,
            inline: bytes::Bytes::new(),
            buffers: Vec::new(),
        };
        Image::new(words.split(' ').map(group).collect(), Vec::new(), 7)
    }

    fn keys(image: &Image) -> String {
        let keys: Vec<&str> = image.groups.iter().map(|group| group.key.as_str()).collect();
        keys.join(" ")
    }

    #[test]
    fn only_named_variables_stay_and_none_comes_along_unnoticed() {
        let only = |names: &[&str]| {
            let mut image = image("@cwd @class:1 a,_3 b,c key @in:0 @last");
            image.keep_only(names).map(|()| keys(&image))
        };
        assert_eq!(only(&["a"]).unwrap(), "@cwd @class:1 a");
        assert_eq!(only(&["c", "b"]).unwrap(), "@cwd @class:1 b");
        assert!(only(&["b"]).unwrap_err().starts_with("`c` shares"));
        assert!(only(&["a", "d"]).unwrap_err().contains("no variable `d`"));
    }

    #[test]
    fn an_image_that_no_log_would_take_is_refused() {
        let mut large = image("a");
        large.groups[0].inline = vec![0; MAX_IMAGE].into();
        assert_eq!(large.encode().unwrap_err().subcode(), Some(Subcode::ImageTooLarge));
    }
}

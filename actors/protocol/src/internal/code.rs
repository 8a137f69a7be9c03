//! The error codes that the released enums lack. Each works as a [`Subcode`] does, and has a page in `docs/errors`.

use std::fmt;

use crate::subcode::subcodes;
use crate::{Code, Refusal, Subcode};

subcodes! {
    ErrorCode:
    /// An embedded node cannot tell from which file its configuration comes.
    KeysIgnored = "NB0177" of ConfigUnknownKey,
    /// the join token is not for this role
    JoinRoleRefused = "NB0230" of MembersNotChanged,
    /// a session's state lacks something that has happened in it
    StateHasGaps = "NB0482" of StateNotStored,
    /// this page belongs to another login
    LoginChanged = "NB0557" of Forbidden,
    /// an admin has blocked this user
    UserBlocked = "NB0558" of Forbidden,
    /// this name belongs to another account of the provider
    NameTaken = "NB0559" of Forbidden,
    /// the gateway has an older version of a file
    GatewayHasOlderFile = "NB0575" of FileExists,
    /// the gateway does not have the newest files yet
    GatewayLacksFiles = "NB0576" of NoNotebooks,
    /// a piece does not belong to the upload
    UploadBroken = "NB0577" of BadRequest,
    /// a piece does not reach the gateway that collects the upload
    UploadStuck = "NB0578" of NoNotebooks,
    /// an upload has taken the place of an unfinished one
    UploadOverlapped = "NB0582" of FileExists,
    /// every account of the provider may log in
    LoginOpen = "NB0580" of ConfigBadValue,
    /// some groups of a user are not known
    GroupsMissing = "NB0581" of Forbidden,
    /// the cell's host has an older version of a file
    CellHasOlderFile = "NB0938" of FileExists,
    /// an open file was changed or replaced since its variable was stored
    OpenFileChanged = "NB0939" of FileExists,
}

/// The codes with which a message can begin.
pub fn special_codes() -> impl Iterator<Item = &'static str> {
    let released = Subcode::ALL.iter().map(|code| code.as_str());
    released.chain(ErrorCode::ALL.iter().map(|code| code.as_str()))
}

/// The code with which a message begins, and the rest of the message.
pub fn split_code(message: &str) -> Option<(&'static str, &str)> {
    let (text, rest) = message.split_once(": ")?;
    Some((special_codes().find(|code| *code == text)?, rest))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn no_number_is_given_twice() {
        let mut given: BTreeSet<_> = Code::ALL.iter().map(|code| code.as_str()).collect();
        assert_eq!(special_codes().find(|code| !given.insert(code)), None);
    }
}

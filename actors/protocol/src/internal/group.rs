//! The names of users' groups.

/// The rule of [`is_group_name`], for messages.
pub const GROUP_RULE: &str =
    "use at most 255 bytes of letters, digits, spaces and `._@+-/:#&()`, beginning with a letter or digit";

/// Whether a group may be called so. Providers write groups as paths, URNs and plain words. A kernel's record has commas between them.
pub fn is_group_name(name: &str) -> bool {
    let is_allowed = |letter: char| letter.is_alphanumeric() || " ._@+-/:#&()".contains(letter);
    name.len() <= 255 && name.starts_with(char::is_alphanumeric) && name.chars().all(is_allowed)
}

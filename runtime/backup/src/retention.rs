//! The choice of the backups that are deleted. Pure.

use std::num::NonZeroUsize;

/// The positions of the backups that go. `are_whole` has all backups, the oldest first. The newest whole one always stays, so that a
/// series of backups with gaps does not push it out.
pub(crate) fn expired(are_whole: &[bool], keep: NonZeroUsize) -> Vec<usize> {
    let newest_whole = are_whole.iter().rposition(|is_whole| *is_whole);
    let old = 0..are_whole.len().saturating_sub(keep.get());
    old.filter(|at| Some(*at) != newest_whole).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_backups_stay_and_so_does_the_newest_whole_one() {
        let two = NonZeroUsize::new(2).unwrap();
        assert!(expired(&[true], two).is_empty());
        assert_eq!(expired(&[true, true, true, false], two), [0, 1]);
        assert_eq!(expired(&[true, true, false, false, false], two), [0, 2]);
        assert_eq!(expired(&[false; 3], two), [0]);
    }
}

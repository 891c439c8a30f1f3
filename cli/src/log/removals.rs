//! Recognizes the gaps between segments that a broker leaves on purpose.
//!
//! A segment below the log's start stays while the journal refers to it, although later ones are
//! deleted. Compaction deletes the old segments before it renames their replacement.

use anyhow::Result;
use std::path::Path;
use tidelog_storage::log::inspect::local_start;

/// Whether the broker has removed the segments that precede `offset` in the directory of `segment`.
///
/// # Errors
/// Fails if the directory cannot be read.
pub fn is_removed(segment: &Path, offset: i64, gaps_below: i64) -> Result<bool> {
    let Some(dir) = segment.parent().filter(|dir| dir.is_dir()) else {
        return Ok(false);
    };
    for entry in std::fs::read_dir(dir)? {
        let name = entry?.file_name();
        let explains_gap = match name.to_str().and_then(|name| name.split_once('.')) {
            Some((start, "start")) => start.parse().is_ok_and(|start: i64| offset <= start),
            Some((_, "swap")) => offset <= gaps_below,
            _ => false,
        };
        if explains_gap {
            return Ok(true);
        }
    }
    Ok(local_start(dir)?.is_some_and(|start| offset <= start))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_start_of_the_log_or_a_swap_explains_a_gap() -> Result<()> {
        let dir = tempfile::tempdir()?;
        let file = |offset: i64, suffix: &str| dir.path().join(format!("{offset:020}.{suffix}"));
        let removed = || [10, 20, 30].map(|at| is_removed(&file(at, "log"), at, 20).ok());
        assert_eq!(removed(), [Some(false); 3]);
        std::fs::write(file(15, "start"), "")?;
        assert_eq!(removed(), [true, false, false].map(Some));
        std::fs::write(file(0, "swap"), "")?;
        assert_eq!(removed(), [true, true, false].map(Some));
        Ok(())
    }
}

//! The option `--allow-partial`. Without it, a command does all that it was asked for, or fails.

use crate::color::plain;
use anyhow::{Result, bail};
use clap::Args;

/// An error message names at most this many gaps.
const NAMED_MAX: usize = 10;

#[derive(Debug, Clone, Copy, Default, Args)]
pub struct Partial {
    /// Accept an incomplete result, and only warn of what it lacks
    #[arg(long)]
    allow_partial: bool,
    /// Fail if the result would be incomplete; this is the default
    #[arg(
        long = "require-complete",
        alias = "strict",
        conflicts_with = "allow_partial",
        hide = true
    )]
    _require_complete: bool,
}

impl Partial {
    /// As if the user had passed `--allow-partial`.
    pub const ALLOWED: Partial = Partial {
        allow_partial: true,
        _require_complete: false,
    };

    pub fn is_allowed(self) -> bool {
        self.allow_partial
    }

    /// Warns of each of the `gaps` if the user accepts them. Call this before the first change, as far
    /// as the gaps are known by then.
    ///
    /// # Errors
    /// Fails if there is a gap that the user has not accepted. The message begins with `outcome`, such
    /// as "the backup would be incomplete".
    pub fn check(self, outcome: &str, gaps: &[String]) -> Result<()> {
        if self.allow_partial || gaps.is_empty() {
            for gap in gaps {
                eprintln!("tidelog: warning: {}", plain(gap));
            }
            return Ok(());
        }
        let mut lines = Vec::from_iter(gaps.iter().take(NAMED_MAX).map(|gap| plain(gap)));
        let more = gaps.len() - lines.len();
        lines.extend((more > 0).then(|| format!("and {more} more")));
        bail!(
            "{outcome}; --allow-partial accepts that:\n  {}",
            lines.join("\n  ")
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gap_fails_a_command_unless_the_user_accepts_it() {
        let gaps = Vec::from_iter((0..12).map(|number| format!("gap {number}")));
        let (strict, lenient) = (Partial::default(), Partial::ALLOWED);
        assert!(strict.check("incomplete", &[]).is_ok());
        assert!(lenient.check("incomplete", &gaps).is_ok());
        let error = strict.check("incomplete", &gaps).unwrap_err().to_string();
        assert!(error.ends_with("gap 9\n  and 2 more"), "{error}");
    }
}

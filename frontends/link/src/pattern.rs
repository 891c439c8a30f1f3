//! The regular expressions with which a link selects topics and groups.

use crate::error::{Error, Result, ensure};
use regex::{Regex, RegexBuilder};

const PATTERN_BYTES_MAX: usize = 16 << 10;
const COMPILED_BYTES_MAX: usize = 2 << 20;

/// Compiles a pattern for whole names.
pub fn pattern(text: &str) -> Result<Regex> {
    ensure!(
        text.len() <= PATTERN_BYTES_MAX,
        "a pattern may have at most {PATTERN_BYTES_MAX} bytes"
    );
    let compile = |text: &str| {
        RegexBuilder::new(text)
            .size_limit(COMPILED_BYTES_MAX)
            .build()
    };
    // The first step rejects unbalanced parentheses, which would escape the anchors.
    let compiled = compile(text).and_then(|_| compile(&format!("^(?:{text})$")));
    compiled.map_err(|error| {
        let error = error.to_string();
        let cause = error
            .lines()
            .last()
            .unwrap_or_default()
            .trim_start_matches("error: ");
        Error::new(format!(
            "{text:?} is not a valid regular expression: {cause}"
        ))
    })
}

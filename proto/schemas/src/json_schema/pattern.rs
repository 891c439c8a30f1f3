//! The regular expressions of `pattern` and `patternProperties`.

use regex::{Regex, RegexBuilder};
use std::sync::OnceLock;

const SOURCE_BYTES_MAX: usize = 4_096;
/// The memory of a compiled pattern, and of its cache.
const COMPILED_BYTES_MAX: usize = 256 << 10;

/// An ECMAScript pattern. It is compiled at its first use, to an automaton that never backtracks.
#[derive(Debug)]
pub struct Pattern {
    source: String,
    compiled: OnceLock<Option<Regex>>,
}

impl Pattern {
    pub fn new(source: &str) -> Pattern {
        Pattern {
            source: source.to_owned(),
            compiled: OnceLock::new(),
        }
    }

    pub fn source(&self) -> &str {
        &self.source
    }

    /// Whether the pattern occurs in `text`. `None` if the pattern is invalid, too large, or uses
    /// look-around or backreferences.
    pub fn matches(&self, text: &str) -> Option<bool> {
        let compiled = self.compiled.get_or_init(|| {
            let source = Some(&self.source).filter(|source| source.len() <= SOURCE_BYTES_MAX)?;
            let mut builder = RegexBuilder::new(&translate(source));
            builder.size_limit(COMPILED_BYTES_MAX).nest_limit(30);
            builder.dfa_size_limit(COMPILED_BYTES_MAX).build().ok()
        });
        Some(compiled.as_ref()?.is_match(text))
    }

    /// The steps that matching `text` counts as.
    pub fn cost(&self, text: &str) -> usize {
        (1 + self.source.len().min(SOURCE_BYTES_MAX) / 64) * (1 + text.len() / 16)
    }
}

/// Rewrites what means something else in Rust: there, `\d` and `\w` include all scripts, and classes
/// can be nested and combined.
fn translate(source: &str) -> String {
    let mut translated = String::new();
    let mut is_in_class = false;
    let mut characters = source.chars();
    while let Some(character) = characters.next() {
        match character {
            '\\' => match characters.next() {
                Some('d') => translated.push_str("[0-9]"),
                Some('D') => translated.push_str("[^0-9]"),
                Some('w') => translated.push_str("[0-9A-Za-z_]"),
                Some('W') => translated.push_str("[^0-9A-Za-z_]"),
                Some(literal @ ('<' | '>')) => translated.push(literal),
                other => translated.extend(std::iter::once('\\').chain(other)),
            },
            '[' | '&' | '~' if is_in_class => translated.extend(['\\', character]),
            _ => {
                is_in_class = character == '[' || is_in_class && character != ']';
                translated.push(character);
            }
        }
    }
    translated
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_mean_what_they_mean_in_ecmascript() {
        for (source, text, expected) in [
            (r"^\d+$", "12", Some(true)),
            (r"^\d+$", "١٢", Some(false)),
            (r"^[\w.]{1,64}$", "a.b", Some(true)),
            (r"^[[a&&]+\<$", "[&<", Some(true)),
            ("b", "abc", Some(true)),
            ("(?=a)", "a", None),
            ("((a{1000}){1000}){1000}", "a", None),
        ] {
            assert_eq!(Pattern::new(source).matches(text), expected, "{source}");
        }
    }
}

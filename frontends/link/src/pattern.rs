//! The regular expressions with which a link selects topics and groups.

use crate::error::{Error, Result, ensure};
use regex::{Regex, RegexBuilder};
use tidelog_client::NamePattern;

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

/// Names and prefixes that together cover at least all that the pattern matches.
pub fn bounds(text: &str) -> Vec<NamePattern> {
    match text.contains('|') && text.contains(['(', '[']) {
        true => vec![NamePattern::Prefixed(String::new())],
        false => text.split('|').map(bound).collect(),
    }
}

fn bound(alternative: &str) -> NamePattern {
    let (mut start, mut chars) = (String::new(), alternative.chars().peekable());
    while let Some(next) = chars.next() {
        match next {
            '^' if start.is_empty() => {}
            '$' if chars.peek().is_none() => {}
            '\\' if chars.next_if_eq(&'.').is_some() => start.push('.'),
            'a'..='z' | 'A'..='Z' | '0'..='9' | '_' | '-' => start.push(next),
            _ => {
                // These make the last character optional, also after a `+`.
                if "*?{+".contains(next) {
                    start.pop();
                }
                return NamePattern::Prefixed(start);
            }
        }
    }
    NamePattern::Literal(start)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn plain_names_and_prefixes_are_their_own_bounds() {
        let expected = [
            NamePattern::Literal("a.b".into()),
            NamePattern::Prefixed("shop-".into()),
        ];
        assert_eq!(bounds(r"a\.b|shop-.*"), expected);
    }

    proptest! {
        #[test]
        fn the_bounds_cover_every_matching_name(
            text in r"(a|b|\.|\\\.|\^|\$|\(|\)|\||\*|\?|\+|\[ab\]){1,6}",
            names in prop::collection::vec("[ab.]{1,3}", 20),
        ) {
            for name in names.iter().filter(|name| pattern(&text).is_ok_and(|it| it.is_match(name))) {
                prop_assert!(bounds(&text).iter().any(|bound| bound.covers(name)), "{}", name);
            }
        }
    }
}

//! Regular expressions that clients send. Kafka compiles them with RE2/J, whose syntax differs a
//! little from that of the `regex` crate.

use regex::{Regex, RegexBuilder};

/// Maximum size of a compiled pattern.
const COMPILED_BYTES_MAX: usize = 1 << 20;

/// The characters of the names that a pattern is matched against.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Names {
    /// Topic names. Unicode classes are reduced to ASCII, which keeps repetitions of them small.
    Ascii,
    Unicode,
}

/// Compiles a pattern that must match a whole name, as in Kafka. Matching takes linear time.
///
/// # Errors
/// Fails if the pattern is invalid or too large.
pub fn compile(pattern: &str, names: Names) -> Result<Regex, regex::Error> {
    let build = |pattern: &str| {
        let mut builder = RegexBuilder::new(pattern);
        builder.size_limit(COMPILED_BYTES_MAX).build()
    };
    let pattern = translate(pattern, names);
    // Validate the pattern on its own first, so that it cannot escape the enclosing group.
    build(&pattern)?;
    build(&format!("^(?:{pattern})$"))
}

/// Rewrites the escapes that the `regex` crate lacks, or extends to all of Unicode. That crate
/// allows a bracketed class inside another, so a replacement is valid in both places.
fn translate(pattern: &str, names: Names) -> String {
    let mut out = String::with_capacity(pattern.len());
    let mut chars = pattern.chars();
    while let Some(c) = chars.next() {
        if c != '\\' {
            out.push(c);
            continue;
        }
        let escaped = chars.next();
        let rest = chars.as_str();
        let class = match escaped {
            Some('d') => "[0-9]".to_owned(),
            Some('D') => "[^0-9]".to_owned(),
            Some('w') => "[0-9A-Za-z_]".to_owned(),
            Some('W') => "[^0-9A-Za-z_]".to_owned(),
            Some('s') => r"[\t\n\f\r ]".to_owned(),
            Some('S') => r"[^\t\n\f\r ]".to_owned(),
            Some(kind @ ('p' | 'P')) => {
                let (name, after) = unicode_class_name(rest);
                chars = after.chars();
                unicode_class(kind == 'P', name, names)
            }
            Some(boundary @ ('b' | 'B')) => {
                out.push_str(&format!(r"(?-u:\{boundary})"));
                continue;
            }
            Some('Q') => {
                let (literal, after) = rest.split_once(r"\E").unwrap_or((rest, ""));
                out.push_str(&regex::escape(literal));
                chars = after.chars();
                continue;
            }
            other => {
                out.push(c);
                out.extend(other);
                continue;
            }
        };
        out.push_str(&class);
        // A dash after a class is a literal, as in `[\w-.]`.
        if chars.as_str().starts_with('-') {
            out.push('\\');
        }
    }
    out
}

/// Splits `L…` or `{Greek}…` into the name of the class and what follows it.
fn unicode_class_name(text: &str) -> (&str, &str) {
    match text.strip_prefix('{') {
        Some(braced) => braced.split_once('}').unwrap_or(("", braced)),
        None => text.split_at(text.chars().next().map_or(0, char::len_utf8)),
    }
}

fn unicode_class(is_negated: bool, name: &str, names: Names) -> String {
    let (is_negated, name) = match name.strip_prefix('^') {
        Some(name) => (!is_negated, name),
        None => (is_negated, name),
    };
    let kind = if is_negated { 'P' } else { 'p' };
    match names {
        Names::Ascii => format!(r"[\{kind}{{{name}}}&&[:ascii:]]"),
        Names::Unicode => format!(r"\{kind}{{{name}}}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn matches(pattern: &str, name: &str, names: Names) -> bool {
        let compiled = compile(pattern, names);
        let compiled = compiled.unwrap_or_else(|error| panic!("{pattern}: {error}"));
        compiled.is_match(name)
    }

    #[test]
    fn repeated_classes_fit_into_the_size_limit() {
        for pattern in [
            r"app-\w{1,30}",
            r"[\w.-]{1,249}",
            r"[\w-.]{1,249}",
            r"(?i)APP-[^\W]{1,249}",
            r"\S{1,249}",
            r"\D{1,249}\d{1,249}",
            r"\pL{1,249}-\p{Ll}{1,249}_\P{L}",
            r"[\p{^Greek}]{1,249}",
            r"\bapp\b.{1,249}",
        ] {
            assert!(matches(pattern, "app-orders_1", Names::Ascii), "{pattern}");
        }
        assert!(!matches(r"app-\w{1,30}", "app-a.b", Names::Ascii));
    }

    #[test]
    fn perl_classes_are_ascii_and_other_classes_are_not() {
        for (pattern, name, expected) in [
            (r"\w", "é", false),
            (r"\W", "é", true),
            (r"\d", "٣", false),
            (r"\s", "\u{a0}", false),
            (r"a\bé", "aé", true),
            (r"\pL", "é", true),
            (r".", "é", true),
            (r"\\w", r"\w", true),
            (r"\Q\w\E", r"\w", true),
            (r"\w-\d", "a-1", true),
        ] {
            let found = matches(pattern, name, Names::Unicode);
            assert_eq!(found, expected, "{pattern}");
        }
    }

    #[test]
    fn incomplete_escapes_are_invalid() {
        for pattern in ["\\", r"\p", r"\p{L", r"\p{Nothing}", r"[\b]"] {
            assert!(compile(pattern, Names::Ascii).is_err(), "{pattern}");
        }
    }
}

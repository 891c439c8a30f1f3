//! Matches and replaces text as Java does, for the rules that turn a principal into a user name.

use super::java_pattern;
use fancy_regex::{Captures, Regex};

/// A part of a replacement.
#[derive(Debug)]
pub enum Part {
    Literal(char),
    /// The text that the group with this number has matched.
    Group(usize),
    /// The `$` before a number that names no group.
    UnknownGroup,
}

#[derive(Debug, Clone, Copy)]
pub enum LetterCase {
    Unchanged,
    Lower,
    Upper,
}

impl LetterCase {
    /// Parses an optional `L` or `U`, and returns the remaining text.
    pub fn parse(text: &str) -> (LetterCase, &str) {
        match text.as_bytes().first() {
            Some(b'L') => (LetterCase::Lower, &text[1..]),
            Some(b'U') => (LetterCase::Upper, &text[1..]),
            _ => (LetterCase::Unchanged, text),
        }
    }

    pub fn apply(self, text: String) -> String {
        match self {
            LetterCase::Unchanged => text,
            LetterCase::Lower => text.to_lowercase(),
            LetterCase::Upper => text.to_uppercase(),
        }
    }
}

/// Compiles a pattern in Java's syntax. With `is_anchored`, it matches only a whole text.
pub fn compile(pattern: &str, is_anchored: bool) -> Result<Box<Regex>, String> {
    let invalid = |reason| format!("invalid pattern \"{pattern}\": {reason}");
    let mut translated = java_pattern::translate(pattern).map_err(invalid)?;
    if is_anchored {
        translated = format!("\\A(?:{translated})\\z");
    }
    Regex::new(&translated)
        .map(Box::new)
        .map_err(|error| invalid(error.to_string()))
}

/// Replaces the first match, or all of them. As in Java, an empty match may follow directly after a match.
pub fn replace(
    pattern: &Regex,
    text: &str,
    replacement: &[Part],
    repeats: bool,
) -> fancy_regex::Result<String> {
    let mut replaced = String::new();
    let (mut copied, mut from) = (0, 0);
    while let Some(captures) = pattern.captures_from_pos(text, from)? {
        let Some(found) = captures.get(0) else { break };
        replaced.push_str(&text[copied..found.start()]);
        expand(replacement, &captures, &mut replaced);
        copied = found.end();
        from = found.end();
        if !repeats {
            break;
        }
        if found.range().is_empty() {
            match text[from..].chars().next() {
                Some(next) => from += next.len_utf8(),
                None => break,
            }
        }
    }
    replaced.push_str(&text[copied..]);
    Ok(replaced)
}

fn expand(replacement: &[Part], groups: &Captures<'_, str>, into: &mut String) {
    for part in replacement {
        match part {
            Part::Literal(c) => into.push(*c),
            // Kafka's rules for certificates treat such a reference as text.
            Part::UnknownGroup => into.push('$'),
            Part::Group(number) => into.extend(groups.get(*number).map(|group| group.as_str())),
        }
    }
}

/// `$1` and `${name}` stand for groups, and a backslash makes the next character a literal.
///
/// # Errors
/// Fails for references on which Kafka fails when it applies the rule. Treating them as text would
/// map all certificates to one user.
pub fn parse_replacement(replacement: &str, pattern: &Regex) -> Result<Vec<Part>, String> {
    let mut parts = Vec::new();
    let mut chars = replacement.chars();
    while let Some(next) = chars.next() {
        parts.push(match next {
            '\\' => Part::Literal(chars.next().unwrap_or(next)),
            '$' => {
                let (part, rest) = parse_reference(chars.as_str(), pattern)?;
                chars = rest.chars();
                part
            }
            other => Part::Literal(other),
        });
    }
    Ok(parts)
}

/// Parses the text after a `$`, and returns what follows the reference.
fn parse_reference<'a>(text: &'a str, pattern: &Regex) -> Result<(Part, &'a str), String> {
    if let Some((name, rest)) = text.strip_prefix('{').and_then(|t| t.split_once('}')) {
        let number = pattern.capture_names().position(|own| own == Some(name));
        let number = number.ok_or(format!("refers to {name}, but no group has that name"))?;
        return Ok((Part::Group(number), rest));
    }
    let digits = text.bytes().take_while(u8::is_ascii_digit).count();
    if digits == 0 {
        return Err("has a $ without a group: write $1, ${name}, or \\$ for the sign".to_owned());
    }
    // A reference takes as many digits as still name a group.
    let group = (1..=digits).rev().find_map(|digits| {
        let number: usize = text[..digits].parse().ok()?;
        (number < pattern.captures_len()).then_some((Part::Group(number), &text[digits..]))
    });
    match group {
        Some(group) => Ok(group),
        None if pattern.captures_len() == 1 => {
            Err("refers to a group, but the pattern has none".to_owned())
        }
        None => Ok((Part::UnknownGroup, text)),
    }
}

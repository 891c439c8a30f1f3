//! Splits `.proto` text into tokens, without comments and white space.

/// A word (letters, digits and underscores), a quoted string, or one other character. A comment that
/// never ends is a token too.
#[derive(Debug, Clone, Copy)]
pub struct Token<'a> {
    pub text: &'a str,
    /// The position in the file, in bytes.
    pub start: usize,
}

pub fn tokens(text: &str) -> impl Iterator<Item = Token<'_>> {
    let mut position = 0;
    std::iter::from_fn(move || {
        loop {
            let start = position;
            let (length, is_token) = measure(&text[start..])?;
            position += length;
            if is_token {
                let text = &text[start..position];
                return Some(Token { text, start });
            }
        }
    })
}

/// The length of what `rest` begins with, and whether that is a token.
fn measure(rest: &str) -> Option<(usize, bool)> {
    let bytes = rest.as_bytes();
    Some(match bytes {
        [] => return None,
        [b' ' | b'\t'..=b'\r', ..] => (1, false),
        [b'/', b'/', ..] => (rest.find('\n').unwrap_or(rest.len()), false),
        [b'/', b'*', ..] => match rest[2..].find("*/") {
            Some(end) => (end + 4, false),
            None => (rest.len(), true),
        },
        [b'"' | b'\'', ..] => (string_length(bytes), true),
        [first, ..] if is_word_byte(*first) => {
            let end = bytes.iter().position(|byte| !is_word_byte(*byte));
            (end.unwrap_or(bytes.len()), true)
        }
        _ => (rest.chars().next()?.len_utf8(), true),
    })
}

fn string_length(bytes: &[u8]) -> usize {
    let mut is_escaped = false;
    for (index, &byte) in bytes.iter().enumerate().skip(1) {
        if byte == b'\n' || (byte == bytes[0] && !is_escaped) {
            return index + 1;
        }
        is_escaped = byte == b'\\' && !is_escaped;
    }
    bytes.len()
}

pub fn is_word_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'_'
}

pub fn is_identifier(name: &str) -> bool {
    name.bytes().all(is_word_byte) && name.bytes().next().is_some_and(|b| !b.is_ascii_digit())
}

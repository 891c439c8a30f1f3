//! The syntax of a .NET configuration file: JSON with comments and trailing commas, whose names
//! match in any case.

use serde_json::Value as Json;

/// The maximum number of ignored names that the report lists. It only counts the others.
const IGNORED_MAX: usize = 1000;

/// Replaces comments and trailing commas with blanks, so that an error still has its line and
/// column.
pub fn to_plain_json(text: String) -> String {
    let (mut bytes, mut at) = (text.into_bytes(), 0);
    // These variables track the last byte outside of comments and blanks, and the one before it, to
    // find trailing commas.
    let (mut last, mut before_last) = (None, b'[');
    while let Some(&byte) = bytes.get(at) {
        let rest = &bytes[at..];
        let comment_bytes = match rest {
            [b'/', b'/', ..] => rest
                .iter()
                .position(|byte| *byte == b'\n')
                .or(Some(rest.len())),
            [b'/', b'*', inner @ ..] => match inner.windows(2).position(|pair| pair == b"*/") {
                Some(length) => Some(length + 4),
                // An unterminated comment is left in place, so that the JSON parser reports it.
                None => break,
            },
            _ => None,
        };
        if let Some(length) = comment_bytes {
            let blanked = bytes[at..at + length]
                .iter_mut()
                .filter(|byte| **byte != b'\n');
            blanked.for_each(|byte| *byte = b' ');
            at += length;
            continue;
        }
        let length = if byte == b'"' { string_bytes(rest) } else { 1 };
        if !byte.is_ascii_whitespace() {
            let previous = last.map_or(b'[', |at| bytes[at]);
            if let (b']' | b'}', b',', Some(comma)) = (byte, previous, last)
                && !b"[{,".contains(&before_last)
            {
                bytes[comma] = b' ';
            }
            (last, before_last) = (Some(at), previous);
        }
        at += length;
    }
    String::from_utf8(bytes).expect("only whole characters are replaced")
}

/// Returns the length of the string that `text` begins with, including its quotes.
fn string_bytes(text: &[u8]) -> usize {
    let mut at = 1;
    while let Some(byte) = text.get(at).filter(|byte| **byte != b'"') {
        at += 1 + usize::from(*byte == b'\\');
    }
    at + 1
}

/// The names in the file that have no effect, each with the reason.
#[derive(Debug, Default)]
pub struct Ignored {
    listed: Vec<(String, String)>,
    unlisted: usize,
}

impl Ignored {
    pub fn add(&mut self, object: &Object<'_>, name: &str, reason: &str) {
        match self.listed.len() < IGNORED_MAX {
            true => self.listed.push((object.path_to(name), reason.to_owned())),
            false => self.unlisted += 1,
        }
    }

    pub fn into_list(mut self) -> Vec<(String, String)> {
        if self.unlisted > 0 {
            let reason = format!("{} further names are ignored", self.unlisted);
            self.listed.push(("...".to_owned(), reason));
        }
        self.listed
    }
}

/// An object of the file, which remembers the members that have not been read.
pub struct Object<'a> {
    /// The path of the object in the file, which the report shows.
    pub path: String,
    unread: Vec<(&'a String, &'a Json)>,
    read: Vec<&'static str>,
    is_present: bool,
}

impl<'a> Object<'a> {
    pub fn root(members: &'a serde_json::Map<String, Json>) -> Object<'a> {
        Object {
            path: String::new(),
            unread: members.iter().collect(),
            read: Vec::new(),
            is_present: true,
        }
    }

    /// Wraps a JSON object. Null counts as an empty object.
    fn new(json: &'a Json, path: String) -> Result<Object<'a>, String> {
        let unread = match json {
            Json::Object(members) => members.iter().collect(),
            Json::Null => Vec::new(),
            _ => return Err(format!("{path} must be an object")),
        };
        Ok(Object {
            path,
            unread,
            read: Vec::new(),
            is_present: !json.is_null(),
        })
    }

    fn path_to(&self, name: &str) -> String {
        let separator = if self.path.is_empty() { "" } else { "." };
        format!("{}{separator}{name:.100}", self.path)
    }

    /// Takes the member that has this name in any case, or returns null. The exact spelling has
    /// precedence.
    pub fn take(&mut self, name: &'static str) -> &'a Json {
        self.read.push(name);
        let exact = self.unread.iter().position(|(other, _)| *other == name);
        let similar = || {
            self.unread
                .iter()
                .position(|(other, _)| other.eq_ignore_ascii_case(name))
        };
        exact
            .or_else(similar)
            .map_or(&Json::Null, |at| self.unread.remove(at).1)
    }

    /// Takes a member as text. As in .NET, a number or a Boolean is the same as its text. An empty
    /// text counts as absent.
    pub fn text(&mut self, name: &'static str) -> Result<Option<String>, String> {
        match self.take(name) {
            Json::Null => Ok(None),
            Json::String(text) => Ok(Some(text.clone()).filter(|text| !text.is_empty())),
            Json::Array(_) | Json::Object(_) => {
                Err(format!("{} must be a single value", self.path_to(name)))
            }
            other => Ok(Some(other.to_string())),
        }
    }

    pub fn object(&mut self, name: &'static str) -> Result<Object<'a>, String> {
        Object::new(self.take(name), self.path_to(name))
    }

    /// Takes a member that is a list, and returns its objects.
    pub fn list(
        &mut self,
        name: &'static str,
    ) -> Result<impl Iterator<Item = Result<Object<'a>, String>> + use<'a>, String> {
        let path = self.path_to(name);
        let entries = match self.take(name) {
            Json::Array(entries) => &entries[..],
            Json::Null => &[],
            _ => return Err(format!("{path} must be a list")),
        };
        Ok((0..)
            .zip(entries)
            .map(move |(index, entry): (usize, _)| Object::new(entry, format!("{path}[{index}]"))))
    }

    pub fn is_present(&self) -> bool {
        self.is_present
    }

    pub fn is_empty(&self) -> bool {
        self.unread.is_empty()
    }

    /// Reports the members that have not been read.
    pub fn finish(self, ignored: &mut Ignored) {
        for (name, _) in &self.unread {
            let reason = match self.read.iter().any(|read| read.eq_ignore_ascii_case(name)) {
                true => "the object has this name twice",
                false => "the import does not know this name here",
            };
            ignored.add(&self, name, reason);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use serde_json::json;

    fn parse(text: &str) -> serde_json::Result<Json> {
        serde_json::from_str(&to_plain_json(text.to_owned()))
    }

    #[test]
    fn other_faults_keep_their_line() {
        for text in [
            "/* é\n */ [,]",
            "\n[1,,]",
            "// a\n{} /* no end",
            "[1, // a\n 2 3]",
        ] {
            assert_eq!(parse(text).expect_err(text).line(), 2, "{text}");
        }
    }

    proptest! {
        #[test]
        fn comments_and_trailing_commas_change_no_value(text in r#"[/*,\]}"\\é\n]{0,8}"#, comment in r#"[,\]"\\é]{0,5}"#) {
            let quoted = json!(text);
            let file = format!("// {comment}\n{{ {quoted}: /*{comment}*/ [{quoted}, /**/ ], // {comment}\n }} //");
            prop_assert_eq!(parse(&file).expect("valid"), json!({ &text: [&text] }));
        }
    }
}

//! The URIs of `$id` and `$ref`, which are only names. A base may itself be relative or empty.

use crate::json::Json;

/// Splits a URI at `#`.
pub fn split_fragment(uri: &str) -> (&str, &str) {
    uri.split_once('#').unwrap_or((uri, ""))
}

/// Resolves a reference without a fragment, as in section 5.2 of RFC 3986.
pub fn resolve(base: &str, reference: &str) -> String {
    let (scheme, authority, path) = split(reference);
    let (base_scheme, base_authority, base_path) = split(base);
    let directory = &base_path[..base_path.rfind('/').map_or(0, |slash| slash + 1)];
    let (scheme, authority, directory) = match (scheme, authority) {
        ("", "") if path.is_empty() => return base.to_owned(),
        ("", "") if path.starts_with('/') => (base_scheme, base_authority, ""),
        ("", "") if base_path.is_empty() && !base_authority.is_empty() => {
            (base_scheme, base_authority, "/")
        }
        ("", "") => (base_scheme, base_authority, directory),
        ("", _) => (base_scheme, authority, ""),
        _ => (scheme, authority, ""),
    };
    let path = format!("{directory}{path}");
    let mut segments = Vec::new();
    for segment in path.split('/') {
        match (segment, &segments[..]) {
            (".", _) | ("..", [""]) => {}
            ("..", [.., last]) if *last != ".." => drop(segments.pop()),
            _ => segments.push(segment),
        }
    }
    format!("{scheme}{authority}{}", segments.join("/"))
}

/// The scheme with its colon, the authority with its slashes, and the rest.
fn split(uri: &str) -> (&str, &str, &str) {
    let colon = uri.find([':', '/', '?']);
    let colon = colon.filter(|&at| uri[at..].starts_with(':'));
    let (scheme, rest) = uri.split_at(colon.map_or(0, |at| at + 1));
    let authority = rest.strip_prefix("//");
    let length = authority.map_or(0, |rest| 2 + rest.find('/').unwrap_or(rest.len()));
    (scheme, &rest[..length], &rest[length..])
}

/// Follows a JSON pointer in a fragment, such as `/$defs/a~1b%20c`.
pub fn follow<'a>(root: &'a Json, pointer: &str) -> Option<&'a Json> {
    let pointer = percent_decode(pointer)?;
    pointer.split('/').skip(1).try_fold(root, |json, token| {
        let key = token.replace("~1", "/").replace("~0", "~");
        match json {
            Json::Array(items) => items.get(key.parse::<usize>().ok()?),
            _ => json.get(&key),
        }
    })
}

fn percent_decode(text: &str) -> Option<String> {
    let mut parts = text.split('%');
    let mut bytes = parts.next()?.as_bytes().to_vec();
    for part in parts {
        let code = part
            .get(..2)
            .and_then(|hex| u8::from_str_radix(hex, 16).ok());
        bytes.push(code.unwrap_or(b'%'));
        bytes.extend(&part.as_bytes()[if code.is_some() { 2 } else { 0 }..]);
    }
    String::from_utf8(bytes).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn references_are_relative_to_the_base() {
        for (base, reference, expected) in [
            ("s://h/a/b.json", "c.json", "s://h/a/c.json"),
            ("s://h/a/b.json", "../../c.json", "s://h/c.json"),
            ("s://h/a/b.json", "/c", "s://h/c"),
            ("s://h/a/b.json", "//other/c", "s://other/c"),
            ("s://h/a/b.json", "urn:x:y", "urn:x:y"),
            ("s://h/a/b.json", "", "s://h/a/b.json"),
            ("s://h", "c", "s://h/c"),
            ("a/b.json", "./c.json", "a/c.json"),
            ("", "../../c.json", "../../c.json"),
        ] {
            assert_eq!(resolve(base, reference), expected, "{base} {reference}");
        }
    }
}

//! Resolves the escapes in the strings of a JSON text, so that a search finds `ü` in `\u00fc`.

/// The text with its strings spelled out. `None` if it has no escape, or does not begin like JSON.
pub fn unescaped(json: &[u8]) -> Option<String> {
    let is_json = matches!(json.trim_ascii_start(), [b'{' | b'[' | b'"', ..]);
    if !is_json || !json.contains(&b'\\') {
        return None;
    }
    let mut rest = std::str::from_utf8(json).ok()?;
    let mut text = String::with_capacity(rest.len());
    while let Some(start) = rest.find('"') {
        let mut strings = serde_json::Deserializer::from_str(&rest[start..]).into_iter::<String>();
        let Some(Ok(string)) = strings.next() else {
            break;
        };
        text.extend([&rest[..start], "\"", &string, "\""]);
        rest = &rest[start + strings.byte_offset()..];
    }
    Some(text + rest)
}

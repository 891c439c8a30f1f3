//! Bounds a JSON request before it is parsed, because a value takes far more memory than its text.

/// The memory of a parsed value, and the memory that an array and an object add. An object with one
/// member has a whole node of a tree.
const VALUE_BYTES: usize = 80;
const ARRAY_BYTES: usize = 128;
const OBJECT_BYTES: usize = 640;

/// Estimates the most memory that `json` takes as a tree of values, besides the text itself.
pub fn tree_bytes(json: &[u8]) -> usize {
    let of_mark = |mark| match mark {
        b'{' => VALUE_BYTES + OBJECT_BYTES,
        b'[' => VALUE_BYTES + ARRAY_BYTES,
        _ => VALUE_BYTES,
    };
    json.len() + marks(json).map(of_mark).sum::<usize>()
}

/// Estimates the number of values in `json`.
pub fn count_values(json: &[u8]) -> usize {
    marks(json).count()
}

/// Returns the commas and opening brackets outside strings. An empty object yields its closing
/// bracket.
fn marks(json: &[u8]) -> impl Iterator<Item = u8> {
    let (mut is_in_string, mut bytes) = (false, json.iter());
    std::iter::from_fn(move || {
        loop {
            match *bytes.next()? {
                b'\\' => drop(bytes.next()),
                b'"' => is_in_string = !is_in_string,
                b'{' if !is_in_string && bytes.as_slice().starts_with(b"}") => return Some(b'}'),
                mark @ (b',' | b'[' | b'{') if !is_in_string => return Some(mark),
                _ => {}
            }
        }
    })
}

#[cfg(test)]
mod tests {
    #[test]
    fn punctuation_within_strings_does_not_count() {
        assert_eq!(super::count_values(br#"{"a,[{\",":["\\",2]}"#), 3);
    }
}

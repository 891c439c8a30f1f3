//! Matches the patterns of `SCAN` and `KEYS`, which may contain `*`, `?`, `[a-z]`, `[^a]` and `\`.

/// Returns the rest of the pattern, if its first element matches the byte.
fn step(pattern: &[u8], byte: u8) -> Option<&[u8]> {
    let (is_negated, mut class) = match pattern {
        [] => return None,
        [b'?', rest @ ..] => return Some(rest),
        [b'[', b'^', rest @ ..] => (true, rest),
        [b'[', rest @ ..] => (false, rest),
        [b'\\', literal, rest @ ..] | [literal, rest @ ..] => {
            return (*literal == byte).then_some(rest);
        }
    };
    let mut is_member = false;
    loop {
        let (one, other, rest) = match class {
            [b']', rest @ ..] | rest @ [] => return (is_member != is_negated).then_some(rest),
            [b'\\', literal, rest @ ..] => (literal, literal, rest),
            [one, b'-', other, rest @ ..] => (one, other, rest),
            [literal, rest @ ..] => (literal, literal, rest),
        };
        is_member |= (one.min(other)..=one.max(other)).contains(&&byte);
        class = rest;
    }
}

/// Returns whether a text matches a pattern. The number of steps is at most the product of both
/// lengths, because only the last `*` is tried again.
pub fn matches(mut pattern: &[u8], mut text: &[u8]) -> bool {
    let mut retry: Option<(&[u8], &[u8])> = None;
    while let [byte, later @ ..] = text {
        if let [b'*', rest @ ..] = pattern {
            (pattern, retry) = (rest, Some((rest, later)));
        } else if let Some(rest) = step(pattern, *byte) {
            (pattern, text) = (rest, later);
        } else if let Some(again) = retry {
            (pattern, text) = again;
            retry = text.get(1..).map(|later| (pattern, later));
        } else {
            return false;
        }
    }
    pattern.iter().all(|byte| *byte == b'*')
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn model(pattern: &[u8], text: &[u8]) -> bool {
        match (pattern, text) {
            ([b'*', rest @ ..], _) => (0..=text.len()).any(|at| model(rest, &text[at..])),
            (_, [byte, later @ ..]) => step(pattern, *byte).is_some_and(|rest| model(rest, later)),
            (_, []) => pattern.is_empty(),
        }
    }

    proptest! {
        #[test]
        fn one_retry_equals_full_backtracking(pattern in r"([ab*]|[?\[\]^\\-]|\*){0,6}", text in "[ab]{0,6}") {
            let (pattern, text) = (pattern.as_bytes(), text.as_bytes());
            prop_assert_eq!(matches(pattern, text), model(pattern, text));
        }
    }

    #[test]
    fn classes_and_escapes_match_one_byte() {
        assert!(matches(br"[a-c][^x]?\*", b"byz*"));
        assert!(!matches(b"[^a-c]", b"b") && !matches(br"\*", b"a"));
    }
}

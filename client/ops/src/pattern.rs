//! Topic name patterns: `*` matches any characters and `?` matches one. Neither is valid in a topic
//! name, so a pattern is never mistaken for a name.

pub fn is_pattern(text: &str) -> bool {
    text.contains(['*', '?'])
}

/// A pattern without `*` and `?` matches only itself.
pub fn matches(pattern: &str, name: &str) -> bool {
    let (pattern, name) = (pattern.as_bytes(), name.as_bytes());
    let (mut at, mut here) = (0, 0);
    // The pattern position after the last star, and the name position where that star's match ends.
    // On a mismatch the star consumes one more character.
    let mut star = None;
    while here < name.len() {
        match pattern.get(at) {
            Some(b'*') => {
                at += 1;
                star = Some((at, here));
            }
            Some(&expected) if expected == b'?' || expected == name[here] => {
                at += 1;
                here += 1;
            }
            _ => {
                let Some((after, end)) = &mut star else {
                    return false;
                };
                *end += 1;
                (at, here) = (*after, *end);
            }
        }
    }
    pattern[at..].iter().all(|&left| left == b'*')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wildcards_match_any_characters() {
        for (pattern, name, fits) in [
            ("orders", "orders", true),
            ("orders", "orders2", false),
            ("*", "", true),
            ("orders-*", "orders-eu", true),
            ("orders-*", "orders", false),
            ("*-eu", "a-eu-eu", true),
            ("*-eu-*", "orders-eu", false),
            ("a*b*c", "a-b-b-c", true),
            ("a*b*c", "a-b-b-d", false),
            ("order?", "orders", true),
            ("order?", "order", false),
            ("?*?", "a", false),
        ] {
            assert_eq!(matches(pattern, name), fits, "{pattern} {name}");
        }
    }

    #[test]
    fn many_stars_do_not_cause_exponential_backtracking() {
        assert!(!matches(&"*a".repeat(100), &"a".repeat(99)));
        assert!(!matches(&format!("{}b", "*a".repeat(60)), &"a".repeat(249)));
    }
}

//! Several topics at once: `*` stands for any characters and `?` for one. Neither may be in a
//! topic's name, so a pattern is never mistaken for one.

pub fn is_pattern(text: &str) -> bool {
    text.contains(['*', '?'])
}

/// A text without `*` and `?` matches itself only.
pub fn matches(pattern: &str, name: &str) -> bool {
    let (pattern, name) = (pattern.as_bytes(), name.as_bytes());
    let (mut at, mut here) = (0, 0);
    // After the last star, and where in the name it ends for now: should the rest not fit, it takes
    // one character more.
    let mut star = None;
    while here < name.len() {
        match pattern.get(at) {
            Some(b'*') => {
                at += 1;
                star = Some((at, here));
            }
            Some(&wanted) if wanted == b'?' || wanted == name[here] => {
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
    fn stars_stand_for_any_characters() {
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
    fn many_stars_take_no_long_time() {
        assert!(!matches(&"*a".repeat(100), &"a".repeat(99)));
        assert!(!matches(&format!("{}b", "*a".repeat(60)), &"a".repeat(249)));
    }
}

//! JSON paths such as `user.id` or `items[0].price`, with a condition on the value there. The text
//! is parsed in one streaming pass, and only the value at the path is kept.

use super::condition::Condition;
use serde::de::{DeserializeSeed, Deserializer, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde_json::Value;
use std::fmt;

#[derive(Debug, Clone, PartialEq, Eq)]
enum Step {
    Name(String),
    Place(usize),
    /// `*`: any key or index.
    Any,
}

/// A path and the condition on its value.
#[derive(Debug, Clone)]
pub struct Path {
    steps: Vec<Step>,
    condition: Condition,
}

impl Path {
    /// Parses a comparison such as `user.id = 17`. Quotes around a plain value are optional.
    ///
    /// # Errors
    /// Returns a message with examples if the text has another form.
    pub fn parse(text: &str) -> Result<Path, String> {
        let wrong = || {
            format!(
                "“{text}” is not a supported JSON condition. Write one path, one of = != < <= > >=, \
                 and one value, such as user.id = 17 or items[*].name != \"green tea\"."
            )
        };
        let (place, condition) = Condition::split(text).ok_or_else(wrong)?;
        let place = place.strip_prefix('$').unwrap_or(place);
        let mut steps = Vec::new();
        for part in place.split('.') {
            let (name, places) = part.split_at(part.find('[').unwrap_or(part.len()));
            match name {
                "" => {}
                "*" => steps.push(Step::Any),
                name => steps.push(Step::Name(name.trim_matches(['"', '\'']).to_owned())),
            }
            for place in places.split('[').skip(1) {
                steps.push(match place.strip_suffix(']').ok_or_else(wrong)? {
                    "*" => Step::Any,
                    place => Step::Place(place.parse().map_err(|_| wrong())?),
                });
            }
        }
        match steps.is_empty() {
            true => Err(wrong()),
            false => Ok(Path { steps, condition }),
        }
    }

    /// Whether `json` has a matching value at the path. Invalid JSON never matches.
    pub fn is_in(&self, json: &[u8]) -> bool {
        let here = Here {
            steps: &self.steps,
            condition: &self.condition,
        };
        let mut reader = serde_json::Deserializer::from_slice(json);
        here.deserialize(&mut reader).unwrap_or(false)
    }
}

#[derive(Clone, Copy)]
struct Here<'a> {
    steps: &'a [Step],
    condition: &'a Condition,
}

impl<'de> DeserializeSeed<'de> for Here<'_> {
    type Value = bool;

    fn deserialize<D: Deserializer<'de>>(self, value: D) -> Result<bool, D::Error> {
        match self.steps {
            [] => {
                let value = <Value as serde::Deserialize>::deserialize(value)?;
                Ok(self.condition.holds_for(&value))
            }
            _ => value.deserialize_any(self),
        }
    }
}

impl<'de> Visitor<'de> for Here<'_> {
    type Value = bool;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JSON")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<bool, A::Error> {
        let mut is_there = false;
        while let Some(name) = map.next_key::<String>()? {
            match self.steps {
                [Step::Any, rest @ ..] => {
                    is_there |= map.next_value_seed(Here {
                        steps: rest,
                        ..self
                    })?
                }
                [Step::Name(wanted), rest @ ..] if *wanted == name => {
                    is_there |= map.next_value_seed(Here {
                        steps: rest,
                        ..self
                    })?;
                }
                _ => drop(map.next_value::<IgnoredAny>()?),
            }
        }
        Ok(is_there)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<bool, A::Error> {
        let mut is_there = false;
        for place in 0.. {
            let next = match self.steps {
                [Step::Any, rest @ ..] => list.next_element_seed(Here {
                    steps: rest,
                    ..self
                })?,
                [Step::Place(wanted), rest @ ..] if *wanted == place => {
                    list.next_element_seed(Here {
                        steps: rest,
                        ..self
                    })?
                }
                _ => list.next_element::<IgnoredAny>()?.map(|_| false),
            };
            match next {
                Some(found) => is_there |= found,
                None => break,
            }
        }
        Ok(is_there)
    }

    fn visit_bool<E>(self, _: bool) -> Result<bool, E> {
        Ok(false)
    }

    fn visit_i64<E>(self, _: i64) -> Result<bool, E> {
        Ok(false)
    }

    fn visit_u64<E>(self, _: u64) -> Result<bool, E> {
        Ok(false)
    }

    fn visit_f64<E>(self, _: f64) -> Result<bool, E> {
        Ok(false)
    }

    fn visit_str<E>(self, _: &str) -> Result<bool, E> {
        Ok(false)
    }

    fn visit_unit<E>(self) -> Result<bool, E> {
        Ok(false)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_is_found_at_its_place_only() {
        let json = br#"{"user":{"id":17,"name":"Ann \"A\"","old":null},
                        "items":[{"sku":"a","n":1.50},{"sku":"b","tags":["x","y"]}],"id":3}"#;
        for (text, is_there) in [
            ("user.id = 17", true),
            ("$.user.id=17", true),
            ("id = 17", false),
            ("id = 3", true),
            ("user = 17", false),
            (r#"user.name = Ann "A""#, true),
            ("user.old = null", true),
            ("items[1].sku = b", true),
            ("items[0].sku = \"b\"", false),
            ("items[*].sku = b", true),
            ("items[*].tags[1] = y", true),
            ("items[*].tags[*] = z", false),
            ("*.id = 17", true),
            ("items[0].n = 1.5", true),
        ] {
            let path = Path::parse(text).expect(text);
            assert_eq!(path.is_in(json), is_there, "{text}");
        }
        let path = Path::parse("id = 3").expect("a path");
        assert!(!path.is_in(b"no json") && !path.is_in(b"[3]") && !path.is_in(br#"{"id":3"#));
    }

    #[test]
    fn operators_compare_numbers_by_value_and_strings_as_text() {
        let json = br#"{"status":"new","total":10,"price":3.50,"id":9007199254740993,
                        "day":"2026-01-02","count":"12","tags":["a"],"ok":true}"#;
        for (text, is_there) in [
            (r#"status == "new""#, true),
            ("status = 'new'", true),
            (r#""status" = new"#, true),
            ("status != old", true),
            ("status != new", false),
            ("missing != new", false),
            ("total >= 1", true),
            ("total > 9", true),
            ("total < 9", false),
            ("total <= 10.0", true),
            ("total != ten", true),
            ("price = 3.50", true),
            ("price = 35e-1", true),
            ("id = 9007199254740992", false),
            ("day >= 2026-01-01", true),
            ("count > 9", true),
            ("status > 9", false),
            (r#"tags = [ "a" ]"#, true),
            ("ok = true", true),
        ] {
            let path = Path::parse(text).expect(text);
            assert_eq!(path.is_in(json), is_there, "{text}");
        }
    }

    #[test]
    fn what_is_no_place_is_refused_with_an_example() {
        for text in [
            "",
            "a",
            "= 3",
            "a[x] = 1",
            "a[1 = 1",
            "a =",
            "a === 1",
            "a <> 1",
            "a => 1",
            "a =~ x",
            "a ~= x",
            "!a = 1",
            "a = 1 && b = 2",
            "a = 1 OR b = 2",
            "a and b = 2",
            r#"a = "x" and b = "y""#,
        ] {
            let reason = Path::parse(text).expect_err(text);
            assert!(reason.contains("user.id = 17"), "{reason}");
        }
    }
}

//! Search filters for records: text, a regular expression or a JSON condition. Filters have no side
//! effects and run in time linear in the record's size.

use super::RecordEntry;
use super::decode::Decoding;
use super::path::Path;
use super::render::{Part, Rendered, around, rendered, text_around, without_schema_id};
use regex::bytes::{Regex, RegexBuilder};
use serde::Deserialize;
use std::ops::Range;

/// Maximum size of a compiled pattern, and of its matching cache.
const PATTERN_BYTES_MAX: usize = 1 << 20;

/// How the search text is interpreted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Kind {
    /// Literal text, ignoring case.
    #[default]
    Text,
    /// A regular expression.
    Pattern,
    /// A comparison such as `user.id >= 17`.
    Json,
}

impl Kind {
    /// Each kind with its URL value and label.
    pub const ALL: [(Kind, &'static str, &'static str); 3] = [
        (Kind::Text, "text", "Text"),
        (Kind::Pattern, "pattern", "Regular expression"),
        (Kind::Json, "json", "JSON condition"),
    ];

    pub fn word(self) -> &'static str {
        let mut kinds = Kind::ALL.iter();
        kinds
            .find(|(kind, ..)| *kind == self)
            .map_or("text", |k| k.1)
    }
}

#[derive(Debug, Clone)]
enum Matcher {
    Pattern(Regex),
    Value(Path),
}

#[derive(Debug, Clone)]
pub struct Filter {
    matcher: Matcher,
    pub in_keys: bool,
    pub in_values: bool,
    pub in_headers: bool,
}

/// The part of a record that matched, with surrounding text.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Hit {
    Key(Rendered),
    Value(Rendered),
    /// The header's name and value.
    Header(String, Rendered),
}

impl Filter {
    /// Creates a filter over keys, values and headers.
    ///
    /// # Errors
    /// Returns a message if the text is not valid for its kind.
    pub fn new(kind: Kind, text: &str) -> Result<Filter, String> {
        let pattern = |pattern: &str, ignore_case| {
            let built = RegexBuilder::new(pattern)
                .case_insensitive(ignore_case)
                .size_limit(PATTERN_BYTES_MAX)
                .dfa_size_limit(PATTERN_BYTES_MAX)
                .build();
            built.map_err(|error| match error {
                regex::Error::CompiledTooBig(_) => {
                    "the regular expression is too large: use fewer or smaller repetitions".into()
                }
                error => format!("the regular expression is invalid: {error}"),
            })
        };
        let matcher = match kind {
            Kind::Text => Matcher::Pattern(pattern(&regex::escape(text), true)?),
            Kind::Pattern => Matcher::Pattern(pattern(text, false)?),
            Kind::Json => Matcher::Value(Path::parse(text)?),
        };
        Ok(Filter {
            matcher,
            in_keys: true,
            in_values: true,
            in_headers: true,
        })
    }

    /// The first match in a record. `decodings` are those of the key and the value.
    pub fn find(&self, found: &RecordEntry, decodings: &[Option<Decoding>; 2]) -> Option<Hit> {
        let record = &found.record;
        let key = record.key.as_ref().filter(|_| self.in_keys);
        let value = record.value.as_ref().filter(|_| self.in_values);
        let headers = record.headers.iter().filter(|_| self.in_headers);
        let in_key = || self.find_in(key?, Part::Key, &decodings[0]).map(Hit::Key);
        let in_value = || {
            let found = self.find_in(value?, Part::Value, &decodings[1]);
            found.map(Hit::Value)
        };
        let in_header = || {
            headers.into_iter().find_map(|header| {
                let value = header.value.as_deref().unwrap_or_default();
                let by_name = || {
                    self.match_range(header.key.as_bytes(), Part::Value)
                        .map(|_| 0..0)
                };
                let range = self.match_range(value, Part::Value).or_else(by_name)?;
                let shown = around(value, Part::Value, range);
                Some(Hit::Header(header.key.clone(), shown))
            })
        };
        in_key().or_else(in_value).or_else(in_header)
    }

    /// Searches the decoded JSON if there is any, and otherwise the bytes.
    fn find_in(&self, bytes: &[u8], part: Part, decoding: &Option<Decoding>) -> Option<Rendered> {
        let json = decoding.as_ref().and_then(|one| one.json.as_deref().ok());
        let (range, mut shown) = match json {
            Some(json) => {
                let range = match &self.matcher {
                    Matcher::Pattern(pattern) => pattern.find(json.as_bytes())?.range(),
                    Matcher::Value(path) => path.matches(json.as_bytes()).then_some(0..0)?,
                };
                (range, around(bytes, part, 0..0))
            }
            None => (0..0, around(bytes, part, self.match_range(bytes, part)?)),
        };
        if let Some(decoding) = decoding {
            decoding.apply(&mut shown, |json| text_around(json.as_bytes(), range));
        }
        Some(shown)
    }

    fn match_range(&self, bytes: &[u8], part: Part) -> Option<Range<usize>> {
        match &self.matcher {
            Matcher::Pattern(pattern) => {
                let in_bytes = pattern.find(bytes).map(|found| found.range());
                in_bytes.or_else(|| {
                    let displayed = rendered(bytes, part)?;
                    pattern.is_match(displayed.as_bytes()).then_some(0..0)
                })
            }
            // The match position is unknown, so show the start of the value.
            Matcher::Value(path) => path.matches(without_schema_id(bytes)).then_some(0..0),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidelog_client::{ConsumerRecord, Header};

    fn record() -> RecordEntry {
        let record = ConsumerRecord {
            topic: "t".into(),
            partition: 0,
            offset: 0,
            timestamp_ms: 0,
            key: Some("Key-17".into()),
            value: Some(r#"{"id":17,"name":"Tea"}"#.into()),
            headers: vec![Header {
                key: "source".to_owned(),
                value: Some("shop".into()),
            }],
        };
        RecordEntry {
            record,
            compression: None,
            has_append_time: false,
        }
    }

    #[test]
    fn each_kind_matches_as_documented() {
        let hit = |kind, text: &str| {
            Filter::new(kind, text)
                .expect(text)
                .find(&record(), &[None, None])
        };
        assert!(matches!(hit(Kind::Text, "key-"), Some(Hit::Key(shown)) if shown.hit == "Key-"));
        assert!(matches!(hit(Kind::Text, "tea"), Some(Hit::Value(shown)) if shown.hit == "Tea"));
        assert_eq!(hit(Kind::Text, "T.a"), None);
        assert!(matches!(hit(Kind::Pattern, "T.a"), Some(Hit::Value(_))));
        assert_eq!(hit(Kind::Pattern, "t.a"), None);
        assert!(matches!(hit(Kind::Json, "id = 17"), Some(Hit::Value(_))));
        assert_eq!(hit(Kind::Json, "id = 18"), None);
        assert!(matches!(hit(Kind::Text, "shop"), Some(Hit::Header(name, _)) if name == "source"));
        assert!(matches!(hit(Kind::Text, "SOURCE"), Some(Hit::Header(..))));
    }

    #[test]
    fn binary_data_is_found_by_the_text_that_lists_show() {
        let mut found = record();
        found.record.key = Some(70_594_i32.to_be_bytes().to_vec().into());
        found.record.value = Some(vec![0xca, 0xfe, 0x01].into());
        let hit = |kind, text: &str, found| {
            Filter::new(kind, text)
                .expect(text)
                .find(found, &[None, None])
        };
        let key = hit(Kind::Text, "70594", &found);
        assert!(matches!(key, Some(Hit::Key(shown)) if shown.text == "70594"));
        assert!(hit(Kind::Pattern, "^705", &found).is_some());
        assert!(hit(Kind::Text, "CA FE", &found).is_some());
        let mut framed = record();
        framed.record.value = Some(b"\0\0\0\0\x07{\"id\":17}".as_slice().into());
        assert!(hit(Kind::Json, "id = 17", &framed).is_some());
    }

    #[test]
    fn excluded_parts_are_not_searched() {
        let mut filter = Filter::new(Kind::Text, "17").expect("a text");
        filter.in_keys = false;
        assert!(matches!(
            filter.find(&record(), &[None, None]),
            Some(Hit::Value(_))
        ));
        filter.in_values = false;
        assert_eq!(filter.find(&record(), &[None, None]), None);
    }

    #[test]
    fn oversized_and_invalid_patterns_are_rejected() {
        let reason = Filter::new(Kind::Pattern, r"(\w{200}){200}").expect_err("too large");
        assert!(reason.contains("too large"), "{reason}");
        let reason = Filter::new(Kind::Pattern, "(").expect_err("invalid pattern");
        assert!(reason.contains("is invalid"), "{reason}");
    }
}

//! A record as a row of a list.

use super::RecordEntry;
use super::decode::Decoding;
use super::filter::Hit;
use super::render::{Form, Part, Rendered, field, short_json};
use crate::console::format::size;
use crate::console::time::Moment;

/// The display formats of keys and values.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Forms {
    pub keys: Form,
    pub values: Form,
}

#[derive(Debug, Clone)]
pub struct Row {
    pub partition: i32,
    pub offset: i64,
    /// `None` if the record has no timestamp, as in the oldest formats.
    pub time: Option<Moment>,
    pub key: Option<Rendered>,
    /// `None` for a tombstone.
    pub value: Option<Rendered>,
    /// The header that a search matched.
    pub header: Option<(String, Rendered)>,
}

impl Row {
    pub fn of(found: &RecordEntry, forms: Forms) -> Row {
        let record = &found.record;
        let short = |bytes: &Option<bytes::Bytes>, part, form| {
            let bytes = bytes.as_ref()?;
            Some(field(bytes, part, &record.headers, form))
        };
        Row {
            partition: record.partition,
            offset: record.offset,
            time: (record.timestamp_ms >= 0).then(|| Moment::of_ms(record.timestamp_ms)),
            key: short(&record.key, Part::Key, forms.keys),
            value: short(&record.value, Part::Value, forms.values),
            header: None,
        }
    }

    /// The keys and values of rows, for a decoder.
    pub fn fields(rows: &mut [Row]) -> Vec<&mut Rendered> {
        let fields = rows
            .iter_mut()
            .flat_map(|row| [&mut row.key, &mut row.value]);
        fields.flatten().collect()
    }

    /// A row with a search match highlighted. `decodings` are those of the key and the value.
    pub fn of_hit(found: &RecordEntry, hit: Hit, decodings: &[Option<Decoding>; 2]) -> Row {
        let mut row = Row::of(found, Forms::default());
        for (field, decoding) in [&mut row.key, &mut row.value].into_iter().zip(decodings) {
            if let (Some(field), Some(decoding)) = (field, decoding) {
                decoding.apply(field, short_json);
            }
        }
        match hit {
            Hit::Key(key) => Row {
                key: Some(key),
                ..row
            },
            Hit::Value(value) => Row {
                value: Some(value),
                ..row
            },
            Hit::Header(name, value) => Row {
                header: Some((name, value)),
                ..row
            },
        }
    }

    /// The detected format and size of the value.
    pub fn kind(&self) -> String {
        match &self.value {
            Some(value) => format!("{}, {}", value.form, size(value.bytes)),
            None => String::new(),
        }
    }
}

//! Builds requests at the limits from the layouts in the table of APIs.

use anyhow::{Context, Result};
use bytes::BufMut;
use tidelog_broker::connections::limits::{ELEMENTS_MAX, REQUEST_BYTES_MAX, TEXT_BYTES_MAX};
use tidelog_broker::kafka::api::table::Api;
use tidelog_broker::kafka::wire::bounds_check;
use tidelog_broker::kafka::wire::layout::{Field, Kind};
use uuid::Uuid;

/// The longest string of the protocol.
const STRING_BYTES_MAX: usize = 32_767;
/// The default of `socket.request.max.bytes`.
const PRODUCE_BYTES_MAX: usize = 100 << 20;
/// Bytes reserved for the header and the fields around the filled ones.
const SLACK_BYTES: usize = 512 << 10;
/// Elements reserved for the containers of the filled arrays.
const SLACK_ELEMENTS: usize = 20;

/// How a request is made large.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fill {
    /// The arrays share this percentage of the limit on elements.
    AllArrays(usize),
    /// One array, identified by its position in the layout, gets all elements, with the longest
    /// names that fit.
    Array(usize),
    /// One array has elements with the longest names, made of control characters.
    LongNames(usize),
    /// The fields of type bytes share the limit on the size of a request.
    Bytes,
}

/// Existing topics, longest name first. Filled arrays are nested in one of them.
pub type Topics = [(String, Uuid)];

/// The newest version of an API, and each last version that has some field, such as a topic name.
pub fn versions(api: &Api) -> Vec<i16> {
    let mut versions = vec![api.versions.1];
    visit(api.layout.fields, None, &mut |field| {
        versions.extend(Some(field.until).filter(|until| api.supports(*until)));
    });
    versions.sort_unstable();
    versions.dedup();
    versions
}

/// All ways to fill a request of this version; the first is the most general.
pub fn fills(api: &Api, version: i16) -> Vec<Fill> {
    let arrays = count(api.layout.fields, version, is_array);
    let mut fills = Vec::from_iter((arrays > 0).then_some(Fill::AllArrays(100)));
    if count(api.layout.fields, version, is_bytes) > 0 {
        fills.push(Fill::Bytes);
    }
    fills.extend((0..arrays).flat_map(|array| [Fill::Array(array), Fill::LongNames(array)]));
    fills
}

/// Builds a frame without its length prefix. The broker's own bounds check confirms that it is
/// within the limits.
pub fn request(api: &Api, version: i16, fill: Fill, topics: &Topics) -> Result<Vec<u8>> {
    let fields = api.layout.fields;
    let write = |topic, elements, name_bytes, data_bytes| {
        let mut writer = Writer {
            out: Vec::new(),
            version,
            is_flexible: version >= api.layout.flexible,
            fill,
            topic,
            elements,
            name_bytes,
            data_bytes,
        };
        writer.fields(fields, Position::Outside { is_top: true }, 0);
        writer.out
    };
    let bytes_max = match api.name() {
        "Produce" => PRODUCE_BYTES_MAX - SLACK_BYTES,
        _ => REQUEST_BYTES_MAX - SLACK_BYTES,
    };
    let all = ELEMENTS_MAX - SLACK_ELEMENTS;
    let sizes = match fill {
        Fill::AllArrays(percent) => {
            let arrays = count(fields, version, is_array);
            vec![(all * percent / 100 / arrays, 8)]
        }
        Fill::Array(_) => [249, 120, 60, 30, 8].map(|name| (all, name)).into(),
        Fill::LongNames(_) => [1000, 500, 330, 200].map(|n| (n, STRING_BYTES_MAX)).into(),
        Fill::Bytes => vec![(0, 0)],
    };
    let data_bytes = match fill {
        Fill::Bytes => bytes_max / count(fields, version, is_bytes),
        _ => 0,
    };
    // Pick the largest choice that fits, estimated from a sample of 1% of the elements.
    let mut choices = sizes
        .iter()
        .flat_map(|size| topics.iter().map(move |t| (t, *size)));
    let choice = choices.find(|(topic, (elements, name_bytes))| {
        let sampled = elements.div_ceil(100);
        let sample = write(topic, sampled, *name_bytes, 0);
        let scaled = |bytes: usize| bytes * elements / sampled.max(1);
        bounds_check::measure(api.layout, version, &sample).is_ok_and(|extent| {
            scaled(extent.bytes) <= bytes_max && scaled(extent.text_bytes) <= TEXT_BYTES_MAX
        })
    });
    let (topic, (elements, name_bytes)) = choice.context("no request fits")?;
    let body = write(topic, elements, name_bytes, data_bytes);
    bounds_check::check(api.layout, version, &body)?;
    let mut frame = Vec::new();
    frame.put_i16(api.key);
    frame.put_i16(version);
    // A correlation id, and a null client id.
    frame.put_i32(1);
    frame.put_i16(-1);
    if (api.header_version)(version) >= 2 {
        frame.put_u8(0);
    }
    frame.extend_from_slice(&body);
    Ok(frame)
}

fn is_array(kind: Kind) -> bool {
    matches!(kind, Kind::Structs(_) | Kind::Strings | Kind::Fixeds(_))
}

fn is_bytes(kind: Kind) -> bool {
    matches!(kind, Kind::Bytes)
}

fn children(kind: Kind) -> &'static [Field] {
    match kind {
        Kind::Structs(fields) | Kind::Struct(fields) | Kind::OptionalStruct(fields) => fields,
        _ => &[],
    }
}

/// Visits the untagged fields at all depths, of one version or of all.
fn visit(fields: &[Field], version: Option<i16>, visitor: &mut impl FnMut(&Field)) {
    for field in fields {
        if field.tag.is_none() && version.is_none_or(|version| field.is_in(version)) {
            visitor(field);
            visit(children(field.kind), version, visitor);
        }
    }
}

fn count(fields: &[Field], version: i16, is_counted: fn(Kind) -> bool) -> usize {
    let mut count = 0;
    visit(fields, Some(version), &mut |field| {
        count += usize::from(is_counted(field.kind));
    });
    count
}

/// The position of a struct relative to the filled arrays.
#[derive(Clone, Copy)]
enum Position {
    /// Encloses filled arrays, and names the existing topic.
    Outside { is_top: bool },
    /// In a filled array, at this index. Its own arrays are empty.
    Element(usize),
}

struct Writer<'a> {
    out: Vec<u8>,
    version: i16,
    is_flexible: bool,
    fill: Fill,
    topic: &'a (String, Uuid),
    /// Number of elements in each filled array.
    elements: usize,
    name_bytes: usize,
    data_bytes: usize,
}

impl Writer<'_> {
    /// `array` is the position in the layout of the first array among `fields`.
    fn fields(&mut self, fields: &[Field], position: Position, mut array: usize) {
        let version = self.version;
        let present = fields
            .iter()
            .filter(|f| f.tag.is_none() && f.is_in(version));
        for (index, field) in present.enumerate() {
            match field.kind {
                Kind::Fixed(size) => self.number(size, position, index == 0),
                Kind::String | Kind::ShortString => self.string(position),
                Kind::Bytes => {
                    self.length(self.data_bytes);
                    self.out.put_bytes(0, self.data_bytes);
                }
                Kind::Struct(fields) => self.fields(fields, position, array),
                Kind::OptionalStruct(fields) => {
                    self.out.put_u8(1);
                    self.fields(fields, position, array);
                }
                Kind::Structs(_) | Kind::Strings | Kind::Fixeds(_) => match position {
                    Position::Outside { .. } => self.array(field.kind, array),
                    Position::Element(_) => self.length(0),
                },
            }
            if let Position::Outside { .. } = position {
                array += count(std::slice::from_ref(field), version, is_array);
            }
        }
        if self.is_flexible {
            self.out.put_u8(0);
        }
    }

    fn array(&mut self, kind: Kind, array: usize) {
        let elements = match self.fill {
            Fill::AllArrays(_) => self.elements,
            Fill::Array(filled) | Fill::LongNames(filled) if filled == array => self.elements,
            _ => 0,
        };
        let is_nested = |kind| is_array(kind) || is_bytes(kind);
        let has_container = count(children(kind), self.version, is_nested) > 0;
        self.length(elements + usize::from(has_container));
        if has_container {
            self.fields(
                children(kind),
                Position::Outside { is_top: false },
                array + 1,
            );
        }
        for position in (0..elements).map(Position::Element) {
            match kind {
                Kind::Fixeds(size) => self.number(size, position, true),
                Kind::Structs(fields) => self.fields(fields, position, 0),
                _ => self.string(position),
            }
        }
    }

    /// Values that most APIs accept: an element begins with its partition index, 2 is the resource
    /// type of topics and `true`, and 1 is valid for `acks` and replication factors.
    fn number(&mut self, size: usize, position: Position, is_first: bool) {
        let value = match (size, position) {
            (16, Position::Outside { .. }) => self.topic.1.as_u128(),
            (16, Position::Element(index)) => index as u128 + 1,
            (4, Position::Element(index)) if is_first => index as u128,
            (4, Position::Element(_)) | (2, _) => 1,
            (1, Position::Element(_) | Position::Outside { is_top: false }) => 2,
            _ => 0,
        };
        self.out.put_slice(&value.to_be_bytes()[16 - size..]);
    }

    fn string(&mut self, position: Position) {
        let (start, length) = match position {
            Position::Outside { .. } => (self.topic.0.clone(), self.topic.0.len()),
            Position::Element(index) => (index.to_string(), self.name_bytes),
        };
        match self.is_flexible {
            true => self.length(length),
            false => self.out.put_i16(length as i16),
        }
        self.out.put_slice(start.as_bytes());
        let padding = if length == STRING_BYTES_MAX { 1 } else { b'x' };
        self.out.put_bytes(padding, length - start.len());
    }

    fn length(&mut self, length: usize) {
        if !self.is_flexible {
            return self.out.put_i32(length as i32);
        }
        let mut rest = length + 1;
        while rest >= 0x80 {
            self.out.put_u8(rest as u8 | 0x80);
            rest >>= 7;
        }
        self.out.put_u8(rest as u8);
    }
}

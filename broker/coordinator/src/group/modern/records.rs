//! The layout that all records of modern groups have in `__consumer_offsets`.
//!
//! The key is the record type, the group id and, for some types, a member id or a pattern. The
//! value is a version followed by flexible fields, or null for a tombstone.

use crate::{Malformed, NewRecord, Reader, Writer};

const VALUE_VERSION: i16 = 0;
/// The tag of [`TargetEpoch::assigned_ms`].
pub const ASSIGNED_MS: u32 = 0;

/// A decoded record: a change to one group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupRecord<C> {
    pub group: String,
    pub change: C,
}

/// The epoch of a target assignment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TargetEpoch {
    pub epoch: i32,
    /// When the assignment was computed, in milliseconds since the Unix epoch; 0 if unknown.
    pub assigned_ms: i64,
}

impl TargetEpoch {
    pub fn read(reader: &mut Reader<'_>) -> Result<TargetEpoch, Malformed> {
        let epoch = reader.i32()?;
        let mut assigned_ms = 0;
        reader.tagged(|tag, field| {
            if tag == ASSIGNED_MS {
                assigned_ms = field.i64()?;
            }
            Ok(())
        })?;
        Ok(TargetEpoch { epoch, assigned_ms })
    }
}

/// Without `write_value` the record is a tombstone.
pub fn encode(
    record_type: i16,
    group: &str,
    subkey: Option<&String>,
    write_value: Option<impl FnOnce(&mut Writer)>,
) -> NewRecord {
    let mut key = Writer::versioned(record_type);
    key.string(false, group);
    if let Some(subkey) = subkey {
        key.string(false, subkey);
    }
    let value = write_value.map(|write| {
        let mut value = Writer::versioned(VALUE_VERSION);
        write(&mut value);
        value.finish()
    });
    NewRecord {
        key: key.finish(),
        value,
    }
}

/// Decodes a record whose type has been read from `key`. `read_change` gets the subkey, which is
/// empty unless `has_subkey`, and the fields of the value.
pub fn decode<'a, C>(
    mut key: Reader<'_>,
    has_subkey: bool,
    value: Option<&'a [u8]>,
    read_change: impl FnOnce(String, Option<&mut Reader<'a>>) -> Result<C, Malformed>,
) -> Result<Option<GroupRecord<C>>, Malformed> {
    let group = key.string(false)?;
    let subkey = has_subkey.then(|| key.string(false)).transpose()?;
    let mut value = value.map(Reader::new);
    if let Some(value) = &mut value
        && value.i16()? != VALUE_VERSION
    {
        return Err(Malformed("unknown version of the value"));
    }
    let change = read_change(subkey.unwrap_or_default(), value.as_mut())?;
    Ok(Some(GroupRecord { group, change }))
}

//! Message indexes, which say which message of the file a record holds.
//!
//! They are a count and then one index for each level of nesting, all as zigzag varints. A single 0
//! stands for the first message.
//!
//! Clients disagree about the entry messages of maps. Those for Python and Go count them. The one for
//! JavaScript does not, nor does Java's if it has the schema as text with `map<K, V>` or normalizes.

use super::binary::{Reader, unzigzag, zigzag};
use super::limits::NESTING_MAX;
use super::link::all_messages;
use crate::error::CodecError;
use prost::encoding::encode_varint;
use prost_reflect::prost_types::DescriptorProto;
use prost_reflect::{FileDescriptor, MessageDescriptor};

#[derive(Clone, Copy)]
enum Counting {
    /// Map entries count, in the places where this file has them.
    AsDeclared,
    WithoutEntries,
    /// Map entries count, and the writer's file, which has the same id, declares them first.
    EntriesFirst,
}

/// The messages that the indexes can mean, the most likely first, and the rest of `body`.
pub fn read<'a>(
    file: &FileDescriptor,
    body: &'a [u8],
) -> Result<(Vec<MessageDescriptor>, &'a [u8]), CodecError> {
    let mut reader = Reader(body);
    let invalid = || CodecError("the record has invalid message indexes".to_owned());
    let mut next = || {
        let number = reader.varint().ok().map(unzigzag);
        (number.and_then(|n| usize::try_from(n).ok())).ok_or_else(invalid)
    };
    let indexes = match next()? {
        0 => vec![0],
        count @ ..=NESTING_MAX => (0..count).map(|_| next()).collect::<Result<_, _>>()?,
        _ => return Err(invalid()),
    };
    let mut candidates = Vec::new();
    for counting in [
        Counting::AsDeclared,
        Counting::WithoutEntries,
        Counting::EntriesFirst,
    ] {
        let message = follow(file, &indexes, counting);
        candidates.extend(message.filter(|message| !candidates.contains(message)));
    }
    if candidates.is_empty() {
        return Err(CodecError(format!(
            "the schema has no message with the indexes {indexes:?}"
        )));
    }
    Ok((candidates, reader.0))
}

fn follow(
    file: &FileDescriptor,
    indexes: &[usize],
    counting: Counting,
) -> Option<MessageDescriptor> {
    let is_entry = |m: &&DescriptorProto| m.options.as_ref().is_some_and(|o| o.map_entry());
    let (first, nested) = indexes.split_first()?;
    let mut message = file.file_descriptor_proto().message_type.get(*first)?;
    let mut name = format!("{}.{}", file.package_name(), message.name());
    for &index in nested {
        let children = &message.nested_type;
        let mut plain = children.iter().filter(|child| !is_entry(child));
        message = match counting {
            Counting::AsDeclared => children.get(index).filter(|child| !is_entry(child))?,
            Counting::WithoutEntries => plain.nth(index)?,
            Counting::EntriesFirst => {
                plain.nth(index.checked_sub(children.iter().filter(is_entry).count())?)?
            }
        };
        name.extend([".", message.name()]);
    }
    (file.parent_pool()).get_message_by_name(name.trim_start_matches('.'))
}

/// The indexes of a message. They count map entries.
pub fn write(message: &MessageDescriptor) -> Vec<u8> {
    // The path alternates between field numbers of the descriptor and indexes.
    let path = message.path();
    if let [_, 0] = path {
        return vec![0];
    }
    let mut out = Vec::new();
    encode_varint(zigzag(path.len() as i64 / 2), &mut out);
    for index in path.iter().skip(1).step_by(2) {
        encode_varint(zigzag((*index).into()), &mut out);
    }
    out
}

/// The message with this name, with or without the package, or else the file's first.
pub fn find(file: &FileDescriptor, name: Option<&str>) -> Result<MessageDescriptor, CodecError> {
    let Some(name) = name else {
        let first = file.messages().next();
        return first.ok_or_else(|| CodecError("the schema has no message".to_owned()));
    };
    let names = [name.to_owned(), format!("{}.{name}", file.package_name())];
    let found = (names.iter())
        .filter_map(|name| file.parent_pool().get_message_by_name(name))
        .find(|message| message.parent_file() == *file && !message.is_map_entry());
    found.ok_or_else(|| {
        let messages = all_messages(file);
        let plain = messages.iter().filter(|message| !message.is_map_entry());
        let known: Vec<&str> = plain.map(|message| message.full_name()).take(20).collect();
        CodecError(format!(
            "the schema has no message {name:.100?}; its messages include {}",
            known.join(", ")
        ))
    })
}

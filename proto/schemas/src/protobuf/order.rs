//! The order in which the fields, messages and extensions of one scope are printed.
//!
//! A map or a group declares a message, which gets its index from the field's place among the other
//! messages. Records name their message by index, so the messages are interleaved with the fields.

use prost_reflect::prost_types::FieldDescriptorProto;
use prost_reflect::prost_types::field_descriptor_proto::{Label, Type};
use prost_reflect::{
    DynamicMessage, ExtensionDescriptor, FieldDescriptor, Kind, MessageDescriptor, OneofDescriptor,
    Value,
};
use std::collections::{HashMap, HashSet};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Order {
    /// As in the descriptor.
    Declared,
    /// Without the differences between the printers of clients and registries: plain fields precede
    /// oneofs and groups, and all precede the nested messages.
    Identity,
    /// Fields and enum values by number.
    Normalized,
}

/// A field or an extension.
pub struct Member {
    pub proto: Box<FieldDescriptorProto>,
    pub kind: Kind,
    pub options: DynamicMessage,
    pub default: Option<Value>,
    /// For a map or a group, the index of the message that it declares.
    pub declares: Option<usize>,
}

pub enum Item {
    Field(Member),
    Oneof(OneofDescriptor, Vec<Member>),
    /// The extensions of one `extend` block.
    Extend(Vec<Member>),
    Message(MessageDescriptor),
}

impl Item {
    fn members(&self) -> &[Member] {
        match self {
            Item::Field(member) => std::slice::from_ref(member),
            Item::Oneof(_, members) | Item::Extend(members) => members,
            Item::Message(_) => &[],
        }
    }
}

impl Member {
    pub fn is_group(&self) -> bool {
        self.proto.r#type() == Type::Group
    }
}

/// The indexes of a scope's messages, by full name.
struct Siblings<'a>(HashMap<&'a str, usize>);

macro_rules! member {
    ($siblings:expr, $field:expr) => {{
        let proto = $field.field_descriptor_proto();
        Member {
            declares: $siblings.declared_by(proto, &$field.kind()),
            default: proto.default_value.as_ref().map(|_| $field.default_value()),
            options: $field.options(),
            kind: $field.kind(),
            proto: Box::new(proto.clone()),
        }
    }};
}

impl Siblings<'_> {
    fn declared_by(&self, field: &FieldDescriptorProto, kind: &Kind) -> Option<usize> {
        let message = kind.as_message()?;
        let is_map = message.is_map_entry()
            && field.label() == Label::Repeated
            && field.extendee.is_none()
            && message.name() == camel_case(&format!("_{}_entry", field.name()));
        let index = self.0.get(message.full_name()).copied();
        index.filter(|_| is_map || field.r#type() == Type::Group)
    }

    /// The fields as declared, with each oneof in the place of its first field.
    fn fields(&self, message: &MessageDescriptor) -> Vec<Item> {
        let protos = message.descriptor_proto().field.iter();
        let fields = protos.filter_map(|proto| message.get_field(proto.number() as u32));
        let mut items = Vec::new();
        let mut places = HashMap::new();
        for field in fields {
            let member = member!(self, field);
            let Some(oneof) = real_oneof(&field) else {
                items.push(Item::Field(member));
                continue;
            };
            let place = *places.entry(member.proto.oneof_index).or_insert_with(|| {
                items.push(Item::Oneof(oneof, Vec::new()));
                items.len() - 1
            });
            if let Item::Oneof(_, members) = &mut items[place] {
                members.push(member);
            }
        }
        items
    }
}

/// The field's oneof, unless that only stands for proto3's `optional`.
pub fn real_oneof(field: &FieldDescriptor) -> Option<OneofDescriptor> {
    let is_optional = field.field_descriptor_proto().proto3_optional();
    field.containing_oneof().filter(|_| !is_optional)
}

/// The default JSON name of a field.
pub fn camel_case(name: &str) -> String {
    let mut parts = name.split('_');
    let mut out = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let mut letters = part.chars();
        out.extend(letters.next().map(|first| first.to_ascii_uppercase()));
        out.extend(letters);
    }
    out
}

/// The items of a message, or of the file if `parent` is `None`.
pub fn items(
    order: Order,
    parent: Option<&MessageDescriptor>,
    messages: &[MessageDescriptor],
    extensions: &[ExtensionDescriptor],
) -> Vec<Item> {
    let siblings = Siblings(messages.iter().map(|m| m.full_name()).zip(0..).collect());
    let mut fields = parent.map_or(Vec::new(), |parent| siblings.fields(parent));
    let mut extensions: Vec<Member> = extensions.iter().map(|e| member!(siblings, e)).collect();
    sort(order, &mut fields, &mut extensions);

    // Maps that were sorted take over each other's indexes, so that no other index changes.
    let members = fields.iter().flat_map(Item::members);
    let mut indexes: Vec<usize> = members.filter_map(|member| member.declares).collect();
    indexes.sort_unstable();
    let mut declared: HashSet<usize> = indexes.iter().copied().collect();
    declared.extend(extensions.iter().filter_map(|member| member.declares));

    // Each of the other items, with the index of the next message from its place on.
    let mut others = Vec::new();
    let mut next = usize::MAX;
    for extension in extensions.into_iter().rev() {
        next = (extension.declares.filter(|_| order != Order::Identity)).unwrap_or(next);
        others.push((next, Item::Extend(vec![extension])));
    }
    others.reverse();
    let plain = (0..).zip(messages).filter(|(i, _)| !declared.contains(i));
    others.extend(plain.map(|(index, message)| (index, Item::Message(message.clone()))));
    others.sort_by_key(|(index, _)| *index);

    let mut others = others.into_iter().peekable();
    let mut indexes = indexes.into_iter();
    let mut items = Vec::new();
    for field in fields {
        let count = field.members().iter().filter_map(|m| m.declares).count();
        let first = indexes.by_ref().take(count).min();
        let first = first.filter(|_| order != Order::Identity).unwrap_or(0);
        while let Some((_, other)) = others.next_if(|(index, _)| *index < first) {
            push(&mut items, other);
        }
        items.push(field);
    }
    others.for_each(|(_, other)| push(&mut items, other));
    items
}

fn sort(order: Order, fields: &mut [Item], extensions: &mut [Member]) {
    let members = fields.iter().flat_map(Item::members);
    let has_groups = members.chain(&*extensions).any(Member::is_group);
    match order {
        Order::Identity => fields.sort_by_key(|item| match item {
            Item::Field(member) if member.is_group() => 2,
            Item::Field(_) => 0,
            _ => 1,
        }),
        // A group is a message, and must keep its index.
        Order::Normalized if !has_groups => {
            for item in fields.iter_mut() {
                if let Item::Oneof(_, members) = item {
                    members.sort_by_key(|member| member.proto.number);
                }
            }
            fields.sort_by_key(|item| item.members().first().map(|member| member.proto.number));
        }
        Order::Normalized | Order::Declared => return,
    }
    extensions.sort_by_cached_key(|member| (member.proto.extendee.clone(), member.proto.number));
}

/// Appends an item, and joins adjacent extensions of one message.
fn push(items: &mut Vec<Item>, item: Item) {
    match (items.last_mut(), item) {
        (Some(Item::Extend(block)), Item::Extend(next))
            if block[0].proto.extendee == next[0].proto.extendee =>
        {
            block.extend(next);
        }
        (_, item) => items.push(item),
    }
}

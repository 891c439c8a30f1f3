//! Random files in random spellings, and damaged input.

use crate::{codec, parse, serialized, try_parse};
use base64::prelude::{BASE64_STANDARD, Engine};
use proptest::prelude::*;
use proptest::sample::Index;
use tidelog_schemas::{Format, fingerprint};

const TYPES: [&str; 5] = ["int32", "string", "double", "M0", "E"];
const NAMES: [&str; 6] = ["key", "value", "message", "option", "package", "int32"];

#[derive(Debug, Clone)]
struct Field {
    kind: &'static str,
    is_map: bool,
    has_options: bool,
}

/// Choices that change neither the schema nor its normalized text.
#[derive(Debug, Clone)]
struct Spelling {
    rotation: usize,
    radix: u8,
    has_full_names: bool,
    has_entries: bool,
    gap: &'static str,
}

fn messages() -> impl Strategy<Value = Vec<Vec<Field>>> {
    let field = (prop::sample::select(&TYPES[..]), any::<[bool; 2]>());
    let field = field.prop_map(|(kind, [is_map, has_options])| Field {
        kind,
        is_map,
        has_options,
    });
    prop::collection::vec(prop::collection::vec(field, 1..=NAMES.len()), 1..4)
}

fn spelling() -> impl Strategy<Value = Spelling> {
    let gap = prop::sample::select(&[" ", "\r\n", "/* a = 1; */", "// message X { '\n"][..]);
    (0..6_usize, 0..3_u8, any::<[bool; 2]>(), gap).prop_map(
        |(rotation, radix, [has_full_names, has_entries], gap)| Spelling {
            rotation,
            radix,
            has_full_names,
            has_entries,
            gap,
        },
    )
}

fn field_text(field: &Field, index: usize, spelling: &Spelling) -> String {
    let (name, number) = (NAMES[index], index * index + 1);
    let number = match spelling.radix {
        0 => format!("{number}"),
        1 => format!("0x{number:x}"),
        _ => format!("0{number:o}"),
    };
    let is_full = spelling.has_full_names && field.kind.starts_with(char::is_uppercase);
    let kind = format!("{}{}", if is_full { ".a.b." } else { "" }, field.kind);
    let options = match (field.has_options, spelling.has_full_names) {
        (false, _) => "",
        (true, false) => "[(confluent.field_meta).doc = 'n=1;]', deprecated = true]",
        (true, true) => "[deprecated = true, (.confluent.field_meta) = { doc: \"n=1;]\" }]",
    };
    let entry = format!("{}{}Entry", name[..1].to_uppercase(), &name[1..]);
    match (field.is_map, spelling.has_entries) {
        (false, _) => format!("{kind} {name} = {number} {options};"),
        (true, false) => format!("map<bool, {kind}> {name} = {number} {options};"),
        (true, true) => format!(
            "repeated {entry} {name} = {number} {options};
             message {entry} {{ option map_entry = true; bool key = 1; {kind} value = 2; }}"
        ),
    }
}

fn file_text(messages: &[Vec<Field>], spelling: &Spelling) -> String {
    let mut text = "syntax = 'proto3'; package a . b; import 'confluent/meta.proto';".to_owned();
    for (index, fields) in messages.iter().enumerate() {
        let mut fields: Vec<_> = (0..)
            .zip(fields)
            .map(|(i, f)| field_text(f, i, spelling))
            .collect();
        let rotation = spelling.rotation % fields.len();
        fields.rotate_left(rotation);
        text += &format!("message M{index} {{ {} }}", fields.concat());
    }
    (text + "enum E { ZERO = 0; MINUS = - 010; }").replace(' ', spelling.gap)
}

fn hash(text: &str) -> u64 {
    fingerprint(Format::Protobuf, text)
}

fn damaged(mut bytes: Vec<u8>, changes: &[(Index, u8)]) -> Vec<u8> {
    for (position, byte) in changes {
        *position.get_mut(&mut bytes) = *byte;
    }
    bytes
}

fn changes() -> impl Strategy<Value = Vec<(Index, u8)>> {
    prop::collection::vec((any::<Index>(), prop_oneof![0..20_u8, any::<u8>()]), 1..3)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(40))]

    #[test]
    fn spellings_agree(messages in messages(), a in spelling(), b in spelling()) {
        let texts = [&a, &b].map(|spelling| file_text(&messages, spelling));
        let [first, second] = texts.each_ref().map(|text| parse(text));
        prop_assert_eq!(first.normalized_text(), second.normalized_text());
        if a.rotation == b.rotation {
            prop_assert_eq!(first.identity(), second.identity());
        }
        let printed = parse(&serialized(&first));
        prop_assert_eq!(printed.identity(), first.identity());
        for text in [&texts[1], &first.normalized_text(), &printed.text()] {
            prop_assert_eq!(hash(text), hash(&texts[0]), "{}", text);
        }
        prop_assert_eq!(first.check_reads(&second), Ok(Vec::new()));
    }

    #[test]
    fn the_fingerprint_changes_with_names_numbers_and_types(messages in messages(), a in spelling()) {
        let text = file_text(&messages, &a) + "message Last { bool last = 1; }";
        let changes = [("Last", "Lost"), ("last", "lost"), ("1; }", "3; }"), ("bool last", "bytes last"), ("b;", "c;")];
        for (old, new) in changes {
            prop_assert_ne!(hash(&text.replace(old, new)), hash(&text), "{}", old);
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(500))]

    #[test]
    fn a_damaged_descriptor_is_rejected_or_printed_faithfully(changes in changes()) {
        let schema = parse(
            "package p; message A {
               map<string, E> m = 1; oneof o { A a = 2; group G = 3 {} } reserved 4; extensions 5 to 9;
               repeated int32 r = 10 [packed = true]; optional bytes b = 11 [default = '\\1'];
             }
             enum E { X = 1; } extend A { optional E e = 5; } service S { rpc R(A) returns (A); }",
        );
        let bytes = BASE64_STANDARD.decode(serialized(&schema)).expect("Base64");
        if let Ok(schema) = try_parse(&BASE64_STANDARD.encode(damaged(bytes, &changes)), &[]) {
            prop_assert_eq!(parse(&serialized(&schema)).identity(), schema.identity());
        }
    }

    #[test]
    fn a_damaged_record_is_rejected_or_can_be_encoded_again(changes in changes()) {
        static SCHEMA: std::sync::LazyLock<tidelog_schemas::Schema> = std::sync::LazyLock::new(codec::order);
        let body = SCHEMA.encode(codec::FULL_ORDER, None).expect("valid");
        if let Ok(json) = SCHEMA.decode(&[&[0], &damaged(body[1..].to_vec(), &changes)[..]].concat()) {
            let again = SCHEMA.encode(&json, None).and_then(|body| SCHEMA.decode(&body));
            prop_assert_eq!(again, Ok(json));
        }
    }
}

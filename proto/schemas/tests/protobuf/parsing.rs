//! Parsing, printing and identity.

use crate::{assert_fails, parse, proto3, serialized, try_parse};
use base64::prelude::{BASE64_STANDARD, Engine};
use prost::Message;
use prost_reflect::prost_types::FileDescriptorProto;
use tidelog_schemas::{Format, fingerprint};

/// In the printer's layout.
const EVERYTHING: &str = r#"syntax = "proto2";
package shop;
import "google/protobuf/descriptor.proto";
import public "confluent/meta.proto";
option java_package = "grüße \"\\\n\033";

message Order {
  option (confluent.message_meta) = { doc: "d", params: [{ key: "a", value: "1" }, { key: "b", value: "2" }], tags: ["x", "y"] };
  reserved 20 to 30, 15;
  reserved "old";
  extensions 100 to max [(shop.weights) = -1e999, (shop.weights) = 0.5];
  extensions 50 [(shop.weights) = 1.0];
  required bytes id = 9 [default = "\377\000", json_name = "ID"];

  message Line {
    repeated sint32 sizes = 1 [packed = true];
  }
  map<string, .shop.Order.Line> lines = 2;

  oneof payment {
    float cash = 4 [default = -inf];

    group Card = 3 {
      optional .shop.State state = 1 [default = SHIPPED];
    }
  }

  message Note {
  }
}

extend .google.protobuf.ExtensionRangeOptions {
  repeated double weights = 1000;
}

enum State {
  option allow_alias = true;
  reserved -5 to -2;
  SENT = 1 [deprecated = true];
  SHIPPED = 1;
}

service Orders {
  rpc Get(.shop.Order) returns (stream .shop.Order);

  rpc Put(stream .shop.Order) returns (.shop.Order.Note) {
    option deprecated = true;
  }
}
"#;

fn descriptor_of(text: &str) -> FileDescriptorProto {
    let bytes = BASE64_STANDARD
        .decode(serialized(&parse(text)))
        .expect("Base64");
    FileDescriptorProto::decode(&bytes[..]).expect("a descriptor")
}

fn posted(file: &FileDescriptorProto) -> String {
    BASE64_STANDARD.encode(file.encode_to_vec())
}

#[test]
fn a_descriptor_is_printed_as_the_text_that_it_came_from() {
    let schema = parse(EVERYTHING);
    let from_descriptor = parse(&serialized(&schema));
    assert_eq!(from_descriptor.text(), EVERYTHING);
    assert_eq!(from_descriptor.identity(), schema.identity());
    let names = ["", ".Line", ".Card", ".Note"].map(|name| format!("shop.Order{name}"));
    assert_eq!(schema.record_names(), names);
}

#[test]
fn text_is_kept_except_for_its_line_ends_and_byte_order_mark() {
    let text = "// Orders\nsyntax = 'proto3';\nmessage /* the */ Order { int32 id = 1; }\n";
    assert_eq!(
        parse(&format!("\u{feff}{}", text.replace('\n', "\r\n"))).text(),
        text
    );
}

#[test]
fn the_texts_of_other_printers_have_one_identity() {
    let original = "syntax = 'proto3'; package p;
        import public 'google/type/date.proto'; import 'google/type/money.proto';
        enum E { ZERO = 0; }
        message A {
          message B {}
          oneof o { B b = 1; }
          map<string, E> by_name = 0x2; // A comment.
          optional google.type.Date day_one = 3;
        }";
    // Confluent's: plain imports first, oneofs after the fields, and explicit map entries.
    let reprinted = r#"syntax = "proto3"; package p;
        import "google/type/money.proto"; import public "google/type/date.proto";
        message A {
          repeated .p.A.ByNameEntry by_name = 2;
          optional .google.type.Date day_one = 3 [json_name = "dayOne"];
          oneof o { .p.A.B b = 1; }
          message ByNameEntry { option map_entry = true; string key = 1; .p.E value = 2; }
          message B {}
        }
        enum E { ZERO = 0; }"#;
    let mut descriptor = descriptor_of(original);
    descriptor.name = Some("another/name.proto".to_owned());
    descriptor.message_type[0].field[2].json_name = None;
    for other in [reprinted, &posted(&descriptor)] {
        let other = parse(other);
        assert_eq!(other.identity(), parse(original).identity());
        let [a, b] = [original, &other.text()].map(|text| fingerprint(Format::Protobuf, text));
        assert_eq!(a, b);
    }
    let changed = original.replace("= 3;", "= 3 [deprecated = true];");
    assert_ne!(parse(&changed).identity(), parse(original).identity());
}

#[test]
fn normalizing_sorts_fields_and_keeps_the_indexes_of_messages() {
    let schema = proto3(
        "import 'google/type/money.proto'; import 'google/type/date.proto';
         message Z { map<int32, E> b = 3; message Y {} map<int32, E> a = 2; Y y = 1; message X {} }
         message A {}
         enum E { ZERO = 0; TWO = 2; MINUS = -1; }",
    );
    let normalized = schema.normalized_text();
    let words: Vec<&str> = normalized.split_whitespace().collect();
    assert_eq!(
        words.join(" "),
        "syntax = \"proto3\"; import \"google/type/date.proto\"; import \"google/type/money.proto\"; \
         message Z { .Z.Y y = 1; map<int32, .E> a = 2; message Y { } map<int32, .E> b = 3; \
         message X { } } message A { } enum E { ZERO = 0; MINUS = -1; TWO = 2; }"
    );
    for name in schema.record_names() {
        let encoded = parse(&normalized).encode("{}", Some(&name));
        assert_eq!(encoded, schema.encode("{}", Some(&name)));
    }
}

#[test]
fn an_option_gets_a_leading_dot_if_a_scope_hides_its_package() {
    let schema = proto3(
        "import 'confluent/meta.proto';
         message A { message confluent {} int32 a = 1 [(.confluent.field_meta).doc = 'd']; }",
    );
    assert_eq!(
        parse(&schema.normalized_text()).identity(),
        schema.identity()
    );
}

#[test]
fn references_may_be_in_either_form_and_public_imports_are_followed() {
    let types = serialized(&proto3("package t; message Id { int32 id = 1; }"));
    let dependencies = [
        ("types.proto", types.as_str()),
        ("b.proto", "\u{feff}import public 'types.proto';\r\n"),
        ("a.proto", "import public 'b.proto';"),
        ("private.proto", "import 'types.proto';"),
        ("google/protobuf/empty.proto", "ignored, as it is built in"),
    ];
    let text = "import 'a.proto'; message A { optional t.Id id = 1; }";
    let schema = try_parse(text, &dependencies).expect("valid");
    assert_eq!(
        schema.encode(r#"{"id":{"id":7}}"#, None),
        Ok(vec![0, 10, 2, 8, 7])
    );
    let bytes = BASE64_STANDARD.decode(serialized(&schema)).expect("Base64");
    let file = FileDescriptorProto::decode(&bytes[..]).expect("a descriptor");
    assert_eq!(
        (file.name(), &file.dependency[..]),
        ("default", &["a.proto".to_owned()][..])
    );
    let hidden = text.replace("a.proto", "private.proto");
    assert_fails(try_parse(&hidden, &dependencies), "'t.Id' is not defined");
}

#[test]
fn errors_say_where_and_why() {
    for (text, expected) in [
        (
            "message A {\n  /* é */ optional int32 a 1;\n}",
            "line 2, column 29: expected '='",
        ),
        (
            "message A {\n  optional B b = 1;\n}",
            "line 2, column 12: name 'B' is not defined",
        ),
        (
            "message A {\n reserved 'a';\n optional A a = 1; }",
            "line 3, column 2: A.a: the name is",
        ),
        (
            "\nimport 'Cargo.toml';",
            "line 2, column 1: the import \"Cargo.toml\" is neither",
        ),
        ("message A {\n", "line 2, column 1: expected"),
        (
            "// New.\nedition = '2023';",
            "line 2, column 1: Protobuf editions are not supported",
        ),
        (
            "message A {} /* B",
            "line 1, column 14: the comment never ends",
        ),
        ("message A { reserved 1 to 5, 5; }", "ranges overlap"),
        (
            "message A { optional int32 a = 1 [packed = true]; }",
            "can be packed",
        ),
        (
            "message A { option map_entry = true; }",
            "a map entry must have",
        ),
        (
            "package google.protobuf; message FileOptions { optional int32 a = 1; }",
            "differ from",
        ),
        (
            "package p; message A { extensions 1; }
             extend A { optional int32 a = 1; } extend .p.A { optional A b = 1; }",
            "p.b: another extension already has the number 1",
        ),
        ("garbage", "neither .proto text nor"),
        (" \n", "empty"),
    ] {
        assert_fails(try_parse(text, &[]), expected);
    }
    let cycle = [("a", "import 'b';"), ("b", "import 'a';")];
    assert_fails(
        try_parse("import 'a';", &cycle),
        "in the reference \"a\": line 1, column 1",
    );
}

#[test]
fn a_descriptor_that_no_text_could_produce_is_rejected() {
    type Change = fn(&mut FileDescriptorProto);
    let changes: [(Change, &str); 5] = [
        (
            |f| f.syntax = Some("editions".into()),
            "editions are not supported",
        ),
        (
            |f| f.message_type[0].name = Some("A {} message B".into()),
            "the name is invalid",
        ),
        (|f| f.message_type[0].field[0].r#type = None, "has no type"),
        (
            |f| f.message_type[0].field[0].default_value = Some("\\777".into()),
            "invalid escape",
        ),
        (
            |f| f.message_type[0].reserved_name.push("a b".into()),
            "as .proto text: line",
        ),
    ];
    for (change, expected) in changes {
        let mut file = descriptor_of("message A { optional bytes a = 1; }");
        change(&mut file);
        assert_fails(try_parse(&posted(&file), &[]), expected);
    }
    // File options, with the varint 1 in field 1000.
    let unknown_option = BASE64_STANDARD.encode([0x42, 3, 0xc0, 0x3e, 1]);
    assert_fails(
        try_parse(&unknown_option, &[]),
        "field 1000 of google.protobuf.FileOptions",
    );
}

#[test]
fn googles_own_files_can_be_registered() {
    for file in prost_reflect::DescriptorPool::global().files() {
        let schema = parse(&BASE64_STANDARD.encode(file.encode_to_vec()));
        assert_eq!(parse(&serialized(&schema)).identity(), schema.identity());
    }
}

//! Conversion from and to JSON.

use crate::{assert_fails, parse, proto3};
use tidelog_schemas::Schema;

pub fn order() -> Schema {
    proto3(
        "package shop;
         import 'google/protobuf/any.proto'; import 'google/protobuf/struct.proto';
         import 'google/protobuf/timestamp.proto'; import 'google/protobuf/wrappers.proto';
         message Order {
           int64 order_id = 1;
           repeated Line lines = 2;
           map<sint32, string> notes = 3;
           State state = 4;
           repeated float sizes = 5;
           oneof payment { bytes card = 6; double cash = 7; }
           google.protobuf.Timestamp time = 8;
           repeated google.protobuf.Any details = 9;
           google.protobuf.Value extra = 10;
           google.protobuf.BoolValue gift = 11;
           message Line { string name = 1; uint32 count = 2; }
         }
         enum State { NEW = 0; SENT = 1; }",
    )
}

pub const FULL_ORDER: &str = concat!(
    r#"{"order_id":"-9007199254740993","lines":[{"name":"é\n","count":0}],"#,
    r#""notes":{"-2":"a","0":"","10":"b"},"state":7,"sizes":[0.1,"NaN","-Infinity"],"cash":0.0,"#,
    r#""time":"2024-02-29T12:00:00.500Z","details":[{},"#,
    r#"{"@type":"x/shop.Order.Line","name":"n","count":1},"#,
    r#"{"@type":"x/google.protobuf.Int32Value","value":5},{"@type":"x/Unknown","value":"CAE="}],"#,
    r#""extra":{"a":[null,1.5,"s",true,{}]},"gift":false}"#
);

#[test]
fn json_survives_encoding_and_decoding() {
    let schema = order();
    let body = schema.encode(FULL_ORDER, None).expect("valid");
    assert_eq!(schema.decode(&body).expect("valid"), FULL_ORDER);
}

#[test]
fn defaults_are_shown_but_not_encoded() {
    let json = r#"{"order_id":"0","lines":[],"notes":{},"state":"NEW","sizes":[],"details":[]}"#;
    assert_eq!(order().decode(&[0]).expect("valid"), json);
    assert_eq!(order().encode(json, None), Ok(vec![0]));
}

#[test]
fn encoding_accepts_both_names_and_all_spellings_of_a_value() {
    let schema = order();
    for json in [
        r#"{"order_id":150,"state":"SENT","card":"+/8="}"#,
        r#"{"card":"-_8","state":1,"orderId":"150","cash":null}"#,
        r#"{"orderId":1.5e2,"state":1,"card":"+/8"}"#,
    ] {
        let expected = vec![0, 8, 150, 1, 32, 1, 50, 2, 0xfb, 0xff];
        assert_eq!(schema.encode(json, None), Ok(expected), "{json}");
    }
}

#[test]
fn encoding_errors_name_the_field() {
    let schema = order();
    for (json, expected) in [
        (
            r#"{"lines":[{},{"nme":1}]}"#,
            "Order.lines[1].nme: shop.Order.Line has no such field",
        ),
        (
            r#"{"lines":[{"count":-1}]}"#,
            "Order.lines[0].count: expected a value of type uint32",
        ),
        (
            r#"{"notes":{"x":""}}"#,
            "Order.notes[\"x\"]: expected a value of type sint32",
        ),
        (
            r#"{"sizes":[1e39]}"#,
            "Order.sizes[0]: expected a value of type float",
        ),
        (r#"{"order_id":1.5}"#, "Order.order_id: expected"),
        (
            r#"{"state":"LOST"}"#,
            "Order.state: expected a value of type shop.State",
        ),
        (r#"{"order_id":1,"orderId":1}"#, "both its names"),
        (r#"{"card":"","cash":1}"#, "Order.cash: card is set too"),
        (r#"{"time":"today"}"#, "Order.time: \"today\""),
        (
            r#"{"details":[{"@type":"x/Y","a":1}]}"#,
            "does not know the type",
        ),
        ("[]", "Order: expected an object"),
    ] {
        assert_fails(schema.encode(json, None), expected);
    }
    assert_fails(
        schema.encode("{}", Some("Ordr")),
        "include shop.Order, shop.Order.Line",
    );
    assert_fails(proto3("").encode("{}", None), "no message");
}

#[test]
fn decoding_errors_name_the_field() {
    let schema = order();
    for (body, expected) in [
        (
            &[0, 18, 0xff, 0xff, 0xff, 0xff, 0x7f][..],
            "Order.lines: a length exceeds",
        ),
        (
            &[0, 18, 3, 10, 1, 0xff],
            "Order.lines[0].name: the string is not valid UTF-8",
        ),
        (&[0, 10, 0], "Order.order_id: the wire type"),
        (&[0, 42, 3, 0, 0, 0], "Order.sizes: the data ends"),
        (&[], "invalid message indexes"),
        (&[0xfe, 0xff, 0xff, 0xff, 0x0f], "invalid message indexes"),
        (&[2, 1], "invalid message indexes"),
        (&[2, 2], "no message with the indexes [1]"),
    ] {
        assert_fails(schema.decode(body), expected);
    }
}

#[test]
fn repeated_occurrences_are_merged_and_unknown_fields_are_skipped() {
    let schema = parse(
        "message A {
           optional A a = 1; optional int32 n = 2; repeated int32 list = 3;
           oneof o { A x = 4; int32 y = 5; }
         }",
    );
    let body = [
        &[0, 10, 2, 16, 1, 10, 2, 24, 2][..], // a.n, and then a.list
        &[16, 1, 16, 2, 24, 1, 26, 2, 2, 3],  // n twice; list unpacked, and then packed
        &[34, 2, 16, 9, 40, 1, 34, 0],        // x, y, and x again
        &[0x7b, 8, 1, 0x7c],                  // an unknown group
    ];
    let json = r#"{"a":{"n":1,"list":[2]},"n":2,"list":[1,2,3],"x":{"list":[]}}"#;
    assert_eq!(schema.decode(&body.concat()).expect("valid"), json);
}

#[test]
fn proto2_has_groups_extensions_and_required_fields() {
    let schema = parse(
        "package p;
         message A { repeated group G = 1 { required int32 n = 1; } extensions 2; }
         extend A { repeated int32 more = 2 [packed = true]; }",
    );
    let (json, body) = (
        r#"{"g":[{"n":0}],"[p.more]":[1,2]}"#,
        [0, 11, 8, 0, 12, 18, 2, 1, 2],
    );
    assert_eq!(schema.encode(json, None).expect("valid"), body);
    assert_eq!(schema.decode(&body).expect("valid"), json);
    assert_fails(
        schema.encode(r#"{"g":[{}]}"#, None),
        "A.g[0].n: the required field is missing",
    );
}

#[test]
fn message_indexes_are_read_however_the_client_counts_map_entries() {
    let schema = proto3(
        "package p; message First {}
         message A { map<int32, int32> m = 1; message B { int32 b = 1; } message C { int32 c = 2; } }
         message Z { message Y { int32 y = 1; } map<int32, int32> m = 1; }",
    );
    assert_eq!(schema.encode("{}", Some("p.A")), Ok(vec![2, 2]));
    assert_eq!(schema.encode("{}", Some("A.C")), Ok(vec![4, 2, 4]));
    for (body, json) in [
        (&[2, 0][..], "{}"),
        (&[4, 2, 2, 8, 1], r#"{"b":1}"#),
        (&[4, 2, 4, 16, 1], r#"{"c":1}"#),
        // Without map entries.
        (&[4, 2, 0, 8, 1], r#"{"b":1}"#),
        (&[4, 2, 2, 16, 1], r#"{"c":1}"#),
        // From a file that declares the map first.
        (&[4, 4, 2, 8, 1], r#"{"y":1}"#),
    ] {
        assert_eq!(schema.decode(body).expect("valid"), json, "{body:?}");
    }
}

#[test]
fn a_checked_record_has_no_indexes_and_all_required_fields() {
    let schema =
        parse("syntax = \"proto2\"; message M { required int32 a = 1; optional M next = 2; }");
    assert_eq!(schema.check_binary(&[8, 1, 24, 7]), Ok(()));
    assert_fails(schema.check_binary(&[]), "required");
    assert_fails(schema.check_binary(&[8, 1, 18, 0]), "next.a");
    assert!(schema.check_binary(&[8]).is_err());
}

//! The compatibility rules.

use crate::{assert_fails, parse, proto3, try_parse};
use tidelog_schemas::Schema;
use tidelog_schemas::limits::INCOMPATIBILITIES_MAX;

fn reasons(reader: &Schema, writer: &Schema) -> String {
    let found = reader.check_reads(writer).expect("within the limits");
    let found: Vec<String> = found
        .iter()
        .map(|i| format!("{} {}", i.path, i.kind))
        .collect();
    found.join(", ")
}

/// Each case has the fields of the writer and of the reader, and the expected reasons.
fn check(syntax: &str, cases: &[[&str; 3]]) {
    let schema = |fields| {
        parse(&format!(
            "syntax = '{syntax}'; package p; message A {{ {fields} }}
             message B {{}} message C {{}} enum E {{ ZERO = 0; }}"
        ))
    };
    for [writer, reader, expected] in cases {
        let found = reasons(&schema(reader), &schema(writer));
        assert_eq!(found, *expected, "from {writer} to {reader}");
    }
}

#[test]
fn scalar_types_may_change_within_their_family() {
    let families = [
        &["int32", "int64", "uint32", "uint64", "bool", "E"][..],
        &["sint32", "sint64"],
        &["string", "bytes"],
        &["fixed32", "sfixed32"],
        &["fixed64", "sfixed64"],
        &["float"],
        &["double"],
    ];
    let types = || {
        families
            .iter()
            .flat_map(|family| family.iter().map(move |t| (family, t)))
    };
    for ((old_family, old), (new_family, new)) in types().flat_map(|a| types().map(move |b| (a, b)))
    {
        let expected = if old_family == new_family {
            ""
        } else {
            "A.b FIELD_SCALAR_KIND_CHANGED"
        };
        check(
            "proto3",
            &[[&format!("{old} a = 1;"), &format!("{new} b = 1;"), expected]],
        );
    }
}

#[test]
fn messages_maps_and_labels() {
    check(
        "proto3",
        &[
            ["int32 a = 1;", "string b = 2; message N {}", ""],
            ["message N {}", "", "A.N MESSAGE_REMOVED"],
            ["map<string, B> a = 1; enum F { NONE = 0; }", "", ""],
            ["B a = 1;", "C a = 1;", "A.a FIELD_NAMED_TYPE_CHANGED"],
            ["B a = 1;", "bytes a = 1;", "A.a FIELD_KIND_CHANGED"],
            [
                "repeated B a = 1;",
                "map<string, B> a = 1;",
                "A.a FIELD_KIND_CHANGED",
            ],
            ["map<int32, B> a = 1;", "map<int64, B> b = 1;", ""],
            [
                "map<int32, B> a = 1;",
                "map<string, B> a = 1;",
                "A.a FIELD_SCALAR_KIND_CHANGED",
            ],
            [
                "map<int32, B> a = 1;",
                "map<int32, C> a = 1;",
                "A.a FIELD_NAMED_TYPE_CHANGED",
            ],
            [
                "optional B a = 1; A b = 2;",
                "repeated B a = 1; repeated A b = 2;",
                "",
            ],
            ["int32 a = 1;", "repeated int32 a = 1;", ""],
            [
                "optional E a = 1;",
                "repeated E a = 1;",
                "A.a FIELD_NUMERIC_LABEL_CHANGED",
            ],
        ],
    );
    check(
        "proto2",
        &[
            ["", "required int32 a = 1;", "A.a REQUIRED_FIELD_ADDED"],
            ["required int32 a = 1;", "", "A.a REQUIRED_FIELD_REMOVED"],
            [
                "repeated bool a = 1;",
                "required bool a = 1;",
                "A.a FIELD_NUMERIC_LABEL_CHANGED",
            ],
            [
                "optional int32 a = 1;",
                "required int32 a = 1;",
                "A.a FIELD_NUMERIC_LABEL_CHANGED",
            ],
            ["required int32 a = 1;", "optional int32 a = 1;", ""],
            ["optional string a = 1;", "repeated string a = 1;", ""],
            [
                "optional group G = 1 {}",
                "message G {} optional G g = 1;",
                "A.g FIELD_KIND_CHANGED",
            ],
        ],
    );
}

#[test]
fn oneofs() {
    let (plain, both) = ("B a = 1; B b = 2;", "oneof o { B a = 1; B b = 2; }");
    let one = "oneof o { B a = 1; } B b = 2;";
    check(
        "proto3",
        &[
            [plain, one, ""],
            [plain, "oneof o { B a = 1; B c = 3; }", ""],
            [plain, "optional B a = 1; optional B b = 2;", ""],
            [both, one, ""],
            [both, "", ""],
            [both, "oneof renamed { B a = 1; B b = 2; }", ""],
            ["oneof o { B a = 1; }", both, ""],
            [plain, both, "A.b MULTIPLE_FIELDS_MOVED_TO_ONEOF"],
            [one, both, "A.b FIELD_MOVED_TO_EXISTING_ONEOF"],
            [both, "oneof o { B a = 1; }", "A.b ONEOF_FIELD_REMOVED"],
        ],
    );
}

#[test]
fn oneofs_are_compared_by_their_members_and_not_by_their_names() {
    let both = "oneof o { B a = 1; B b = 2; }";
    let two = "oneof o { B a = 1; } oneof p { B b = 2; }";
    let removed = "A.b ONEOF_FIELD_REMOVED";
    let moved = "A.b FIELD_MOVED_TO_EXISTING_ONEOF";
    check(
        "proto3",
        &[
            [both, "oneof renamed { B a = 1; }", removed],
            [both, "B a = 1;", removed],
            [both, "optional B a = 1;", removed],
            [both, two, ""],
            [two, "oneof p { B a = 1; } oneof o { B b = 2; }", ""],
            [two, "oneof o { B a = 1; }", ""],
            [two, both, moved],
            [two, "oneof merged { B a = 1; B b = 2; }", moved],
            [two, "oneof o { B b = 2; B a = 1; }", moved],
            [
                "oneof o { B a = 1; } B b = 2;",
                "B a = 1; oneof o { B b = 2; }",
                "",
            ],
        ],
    );
}

#[test]
fn a_message_type_may_move_to_another_package_or_out_of_an_import() {
    let importing = |package: &str, name: &str, kind: &str| {
        let text = format!("import 'i'; message A {{ optional {package}.{name}.Leaf leaf = 1; }}");
        let import = format!(
            "package {package}; message {name} {{ message Leaf {{ optional {kind} id = 1; }} }}"
        );
        try_parse(&text, &[("i", &import)]).expect("valid")
    };
    let writer = importing("old", "Tree", "int32");
    assert_eq!(reasons(&importing("new.v2", "Tree", "int64"), &writer), "");
    assert_eq!(
        reasons(&importing("new", "Tree", "string"), &writer),
        "new.Tree.Leaf.id FIELD_SCALAR_KIND_CHANGED"
    );
    assert_eq!(
        reasons(&importing("old", "Bush", "int32"), &writer),
        "A.leaf FIELD_NAMED_TYPE_CHANGED"
    );
    let inline = parse(
        "message A { optional Tree.Leaf leaf = 1; }
         message Tree { message Leaf { optional int32 id = 1; } }",
    );
    assert_eq!(reasons(&inline, &writer), "");
    // A record can be of any message that the writer's file defines.
    assert_eq!(
        reasons(&writer, &inline),
        "Tree MESSAGE_REMOVED, Tree.Leaf MESSAGE_REMOVED"
    );
}

#[test]
#[ignore = "run by .ci/full slow"]
fn one_name_in_many_packages_cannot_multiply_the_work() {
    const PACKAGES: usize = 50;
    let fields: String = (1..=500)
        .map(|number| format!("optional bool f{number} = {number};"))
        .collect();
    let imports: Vec<_> = (0..PACKAGES)
        .map(|i| {
            (
                format!("p{i}"),
                format!("package p{i}; message M {{ {fields} }}"),
            )
        })
        .collect();
    let imports: Vec<_> = imports.iter().map(|(n, text)| (&**n, &**text)).collect();
    // Together, the two schemas pair each package with every other.
    let schema = |package: fn(usize) -> usize| {
        let head: String = (0..PACKAGES).map(|i| format!("import 'p{i}';")).collect();
        let fields: String = (1..=PACKAGES * PACKAGES)
            .map(|number| format!("optional p{}.M f{number} = {number};", package(number - 1)))
            .collect();
        try_parse(&format!("{head} message A {{ {fields} }}"), &imports).expect("valid")
    };
    let checked = schema(|i| i / PACKAGES).check_reads(&schema(|i| i % PACKAGES));
    assert_fails(checked, "exceeds the limit of 2000000 comparisons");
}

#[test]
fn messages_may_move_but_the_package_may_not_change() {
    let writer = proto3("package p; message A { B b = 1; } message B {}");
    let moved = proto3("package p; message B {} message A { B b = 1; }");
    assert_eq!(reasons(&moved, &writer), "");
    let renamed = proto3("package q; message A { B b = 1; } message B {}");
    assert_eq!(reasons(&renamed, &writer), "package PACKAGE_CHANGED");
}

#[test]
fn imported_messages_are_compared_in_depth() {
    let schema = |kind| {
        let text = "import 'd'; message A { optional d.Node node = 1; }";
        let import = format!(
            "package d; message Node {{ optional Node next = 1; optional {kind} id = 2; }}"
        );
        try_parse(text, &[("d", &import)]).expect("valid")
    };
    assert_eq!(reasons(&schema("int64"), &schema("int32")), "");
    let found = schema("string")
        .check_reads(&schema("int32"))
        .expect("within the limits");
    assert_eq!(
        found.iter().map(ToString::to_string).collect::<Vec<_>>(),
        [
            "d.Node.id: field 2 is string for the reader and int32 for the writer (FIELD_SCALAR_KIND_CHANGED)"
        ]
    );
}

#[test]
fn a_long_chain_of_messages_gives_a_limited_number_of_reasons() {
    let schema = |kind| {
        let message = |i| {
            format!(
                "message M{i} {{ M{} next = 1; {kind} id = 2; }}",
                (i + 1) % 3_000
            )
        };
        proto3(&(0..3_000).map(message).collect::<String>())
    };
    let found = schema("string").check_reads(&schema("int32"));
    assert_eq!(
        found.expect("within the limits").len(),
        INCOMPATIBILITIES_MAX
    );
}

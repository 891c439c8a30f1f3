//! Schema resolution.

use crate::{record, schema};

/// The path and the kind of each incompatibility.
fn check(reader: &str, writer: &str) -> String {
    let found = schema(reader)
        .check_reads(&schema(writer))
        .expect("within the limits");
    Vec::from_iter(found.iter().map(|i| format!("{} {}", i.path, i.kind))).join(", ")
}

#[test]
fn each_rule_names_the_field() {
    let enumeration = |rest| format!("{{'type':'enum','name':'E','symbols':{rest}}}");
    let (one, two) = (enumeration("['A']"), enumeration("['A','B']"));
    let fixed = |name, rest| format!("{{'type':'fixed','name':'{name}','size':{rest}}}");
    let map = |of| format!("{{'type':'array','items':{{'type':'map','values':'{of}'}}}}");
    let cases: &[(&str, &str, &str)] = &[
        ("'double'", "['int','long','float']", ""),
        ("'bytes'", "'string'", ""),
        ("'int'", "'long'", "R.f TYPE_MISMATCH"),
        ("'int'", "['null','int']", "R.f TYPE_MISMATCH"),
        ("['null','long']", "'int'", ""),
        (
            "['null','int']",
            "['int','string']",
            "R.f MISSING_UNION_BRANCH",
        ),
        (&map("int"), &map("long"), "R.f[].* TYPE_MISMATCH"),
        (&two, &one, ""),
        (&one, &two, "R.f MISSING_ENUM_SYMBOLS"),
        (&enumeration("['A'],'default':'A'"), &two, ""),
        (&fixed("a.F", "1"), &fixed("b.F", "1"), ""),
        (
            &fixed("F", "1"),
            &fixed("G", "2"),
            "R.f NAME_MISMATCH, R.f FIXED_SIZE_MISMATCH",
        ),
        (
            &format!("[{}]", fixed("F", "1,'aliases':['b.G']")),
            &fixed("b.G", "1"),
            "",
        ),
    ];
    for &(reader, writer, expected) in cases {
        let wrap = |of| record("R", &format!("{{'name':'f','type':{of}}}"));
        assert_eq!(
            check(&wrap(reader), &wrap(writer)),
            expected,
            "{reader} {writer}"
        );
    }
}

#[test]
fn a_field_needs_a_counterpart_or_a_default() {
    let nested = |fields| {
        let line = record("Line", fields);
        record(
            "Order",
            &format!("{{'name':'line','type':['null',{line}]}}"),
        )
    };
    let writer = nested("{'name':'a','type':'int'},{'name':'b','type':'int','aliases':['c']}");
    for (field, expected) in [
        ("{'name':'c','type':'int','default':0}", ""),
        ("{'name':'c','type':'int','aliases':['a']}", ""),
        (
            "{'name':'c','type':'int'}",
            "Order.line.c READER_FIELD_MISSING_DEFAULT_VALUE",
        ),
        (
            "{'name':'b','type':'int','aliases':['a']}",
            "Order.line.b AMBIGUOUS_FIELD_ALIAS",
        ),
    ] {
        assert_eq!(check(&nested(field), &writer), expected);
    }
}

#[test]
fn a_cycle_is_compatible_unless_a_type_on_it_is_not() {
    let list = |of| {
        record(
            "L",
            &format!("{{'name':'next','type':['null','L']}},{{'name':'v','type':'{of}'}}"),
        )
    };
    assert_eq!(check(&list("long"), &list("int")), "");
    assert_eq!(check(&list("int"), &list("long")), "L.v TYPE_MISMATCH");
}

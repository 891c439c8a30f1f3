//! Huge, deep and cyclic input. Tests run on a stack of 2 MiB.

use crate::{assert_fails, parse_with, quoted, record, schema};
use tidelog_schemas::limits::{DEPTH_MAX, INCOMPATIBILITIES_MAX};
use tidelog_schemas::{Format, SchemaError, fingerprint};

fn join(count: usize, item: impl Fn(usize) -> String) -> String {
    Vec::from_iter((0..count).map(item)).join(",")
}

#[test]
fn nesting_is_limited_in_schemas() {
    let arrays = |depth| "{'type':'array','items':".repeat(depth) + "'int'" + &"}".repeat(depth);
    let deepest = schema(&arrays(DEPTH_MAX));
    assert_eq!(deepest.check_reads(&deepest), Ok(Vec::new()));
    for depth in [DEPTH_MAX + 1, 30_000] {
        let result = parse_with(&arrays(depth), &[]);
        assert!(matches!(result, Err(SchemaError::TooLarge(_))));
        assert_ne!(fingerprint(Format::Avro, &quoted(&arrays(depth))), 0);
    }
    let link = |n| {
        record(
            &format!("R{n}"),
            &format!("{{'name':'f','type':'R{}'}}", (n + 1) % 5_000),
        )
    };
    assert_fails(
        parse_with(&format!("[{}]", join(5_000, link)), &[]),
        "levels of nesting",
    );
}

#[test]
fn nesting_is_limited_in_records() {
    let list = schema(&record("L", "{'name':'next','type':['null','L']}"));
    let bytes = |length| [vec![2; length - 1], vec![0]].concat();
    let json = list.decode(&bytes(DEPTH_MAX)).expect("at the limit");
    assert_eq!(list.encode(&json, None), Ok(bytes(DEPTH_MAX)));
    assert_fails(list.decode(&bytes(DEPTH_MAX + 1)), "100 levels of nesting");
    let endless = schema(&record("L", "{'name':'next','type':'L','default':{}}"));
    assert_fails(endless.decode(&[]), "100 levels of nesting");
    assert_fails(endless.encode("{}", None), "100 levels of nesting");
}

#[test]
fn a_long_chain_of_types_is_compared_and_printed() {
    let chain = |first| {
        let link = |n| match n {
            0 => record("R0", &format!("{{'name':'f','type':'{first}'}}")),
            _ => record(
                &format!("R{n}"),
                &format!("{{'name':'f','type':'R{}'}}", n - 1),
            ),
        };
        parse_with("'R9999'", &[&format!("[{}]", join(10_000, link))]).expect("valid")
    };
    let (ints, longs) = (chain("int"), chain("long"));
    assert_eq!(longs.check_reads(&ints), Ok(Vec::new()));
    let found = ints.check_reads(&longs).expect("within the limits");
    assert!(found[0].path.contains(".f.(...).f"), "{found:?}");
    let resolved = ints.formatted("resolved").expect("Avro has this form");
    assert_eq!(resolved.matches("record").count(), 10_000);
}

#[test]
fn values_without_bytes_are_limited() {
    let nulls = schema("{'type':'array','items':'null'}");
    assert_fails(
        nulls.decode(b"\xfe\xff\xff\xff\xff\x7f\x00"),
        "items exceed the limit",
    );
    let name = "f".repeat(500);
    let doubling = (1..30).fold(record("R0", ""), |inner, n| {
        let first = format!("{{'name':'a{name}','type':{inner},'default':{{}}}}");
        let second = format!("{{'name':'b{name}','type':'R{}','default':{{}}}}", n - 1);
        record(&format!("R{n}"), &format!("{first},{second}"))
    });
    assert_fails(schema(&doubling).decode(&[]), "limit of 16777216 bytes");
    assert_fails(schema(&doubling).encode("{}", None), "steps");
}

#[test]
fn choosing_among_nested_records_is_not_exponential() {
    let fields = |next: &str, tag| {
        format!("{{'name':'next','type':{next}}},{{'name':'tag','type':'{tag}'}}")
    };
    let b = record("B", &fields("['null','A','B']", "string"));
    let a = record("A", &fields(&format!("['null','A',{b}]"), "int"));
    let json = |last| quoted(&("{'next':".repeat(90) + last + &",'tag':'b'}".repeat(90)));
    let root = parse_with("'B'", &[&a]).expect("valid");
    assert_eq!(
        root.encode(&json("null"), None).map(|bytes| bytes.len()),
        Ok(270)
    );
    assert_fails(
        root.encode(&json("7"), None),
        "next: expected one of [null, A, B], found 7",
    );
}

#[test]
fn wide_schemas_take_linear_work() {
    let fields = |of| {
        record(
            "R",
            &join(25_000, |n| format!("{{'name':'f{n}','type':'{of}'}}")),
        )
    };
    let (ints, longs) = (schema(&fields("int")), schema(&fields("long")));
    let found = ints.check_reads(&longs).expect("within the limits");
    assert_eq!(found.len(), INCOMPATIBILITIES_MAX);
    let json = ints.decode(&[0; 25_000]).expect("valid");
    assert_eq!(ints.encode(&json, None), Ok(vec![0; 25_000]));
    let union = |name: fn(usize) -> String| {
        schema(&format!("[{}]", join(10_000, |n| record(&name(n), ""))))
    };
    let distinct = union(|n| format!("R{n}"));
    assert_eq!(distinct.check_reads(&distinct), Ok(Vec::new()));
    let alike = union(|n| format!("n{n}.R"));
    assert_fails(alike.check_reads(&alike), "2000000 comparisons");
}

#[test]
fn names_are_limited() {
    assert_fails(
        parse_with(&record(&"n".repeat(1_025), ""), &[]),
        "limit of 1024 bytes",
    );
    let aliases = join(40_000, |n| format!("'a{n}'"));
    let text = format!(
        "{{'type':'fixed','name':'{}.F','size':1,'aliases':[{aliases}]}}",
        "n".repeat(1_000)
    );
    assert_fails(parse_with(&text, &[]), "full names in the schema exceed");
}

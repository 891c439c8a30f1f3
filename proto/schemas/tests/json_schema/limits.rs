//! Huge, deep and cyclic input. Tests run on a stack of 2 MiB.

use crate::{accepts, assert_fails, parse_with, schema};
use tidelog_schemas::limits::{DEPTH_MAX, JSON_BYTES_MAX};

fn join(count: usize, item: impl Fn(usize) -> String) -> String {
    Vec::from_iter((0..count).map(item)).join(",")
}

/// A schema with `count` definitions, each made from the reference to the next one.
fn chain(count: usize, last: &str, link: impl Fn(&str) -> String) -> String {
    let next = |n| format!("{{'$ref':'#/$defs/{n}'}}");
    let links = join(count, |n| format!("'{n}':{}", link(&next(n + 1))));
    format!("{{'$ref':'#/$defs/0','$defs':{{{links},'{count}':{last}}}}}")
}

#[test]
fn nesting_is_limited() {
    let nested = |depth| "{'items':".repeat(depth) + "true" + &"}".repeat(depth);
    let deepest = schema(&nested(DEPTH_MAX));
    assert_eq!(deepest.check_reads(&deepest), Ok(Vec::new()));
    assert_fails(
        parse_with(&nested(DEPTH_MAX + 1), &[]),
        "100 levels of nesting",
    );
    let arrays = |depth| "[".repeat(depth) + &"]".repeat(depth);
    let recursive = schema("{'anyOf':[{'type':'null'},{'items':{'$ref':'#'}}]}");
    assert!(accepts(&recursive, &arrays(DEPTH_MAX)));
    assert_fails(
        recursive.decode(arrays(100_000).as_bytes()),
        "100 levels of nesting",
    );
    assert_fails(
        recursive.decode(&vec![b' '; JSON_BYTES_MAX + 1]),
        "the limit is",
    );
}

#[test]
fn a_long_chain_of_references_is_compared_but_not_applied() {
    let links: [fn(&str) -> String; 3] = [
        |next| format!("{{'anyOf':[{next}]}}"),
        |next| format!("{{'dependencies':{{'a':{next}}}}}"),
        |next| format!("{{'type':'object','allOf':[{next}]}}"),
    ];
    for link in links {
        let long = schema(&chain(300, "{'type':'object'}", link));
        assert_fails(long.encode("{\"a\":1}", None), "500 nested subschemas");
    }
    let items = |last| schema(&chain(5_000, last, |next| format!("{{'items':{next}}}")));
    let found = items("false").check_reads(&items("true"));
    assert_eq!(found.map(|found| found.len()), Ok(1));
}

#[test]
fn alternatives_do_not_take_exponential_time() {
    let branch = |tag| format!("{{'items':[{{'$ref':'#'}},{{'const':{tag}}}]}}");
    let recursive = schema(&format!("{{'anyOf':[{},{}]}}", branch(1), branch(2)));
    assert!(accepts(
        &recursive,
        &("[".repeat(90) + "0" + &",2]".repeat(90))
    ));
    let doubling = schema(&chain(60, "true", |next| {
        format!("{{'allOf':[{next},{next}]}}")
    }));
    assert_fails(doubling.encode("null", None), "steps");
    assert_eq!(doubling.check_reads(&doubling), Ok(Vec::new()));
}

#[test]
fn wide_alternatives_are_paired_by_position_or_within_a_limit() {
    let one_of = |count, tag: fn(usize) -> usize| {
        let branch = |n| format!("{{'type':'object','required':['{:01400}']}}", tag(n));
        schema(&format!("{{'oneOf':[{}]}}", join(count, branch)))
    };
    let writer = one_of(700, |n| n);
    assert_eq!(one_of(701, |n| n).check_reads(&writer), Ok(Vec::new()));
    assert_fails(
        one_of(700, |n| 699 - n).check_reads(&writer),
        "2000000 comparisons",
    );
}

#[test]
fn patterns_ids_and_numbers_are_limited() {
    let patterns = join(1_001, |n| format!("'{n}':true"));
    for (text, expected) in [
        (
            format!("{{'patternProperties':{{{patterns}}}}}"),
            "1000 different patterns",
        ),
        (format!("{{'$id':'{}'}}", "a".repeat(1_025)), "1024 bytes"),
        (
            format!("{{'maximum':{}}}", "9".repeat(1_001)),
            "1000 characters",
        ),
        (
            "{'maximum':10e999999999}".to_owned(),
            "digits in an exponent",
        ),
    ] {
        assert_fails(parse_with(&text, &[]), expected);
    }
}

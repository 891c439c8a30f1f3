//! Tests the parsing and matching of filter policies.

use super::*;
use proptest::collection::vec;
use proptest::prelude::*;
use serde_json::json;

fn accepts(policy: &Json, body: &Json) -> bool {
    let policy = FilterPolicy::parse(Scope::Body, &policy.to_string()).expect("valid");
    policy.matches(&Content {
        body: body.to_string(),
        ..Content::default()
    })
}

#[test]
fn each_condition_tells_values_apart_and_needs_one() {
    let cases = json!([
        ["a", "a", "A"],
        [5, 5.0, "5"],
        [1.123451, 1.123452, 1.12346],
        [null, null, "null"],
        [true, [false, true], "true"],
        [{"prefix": "ab"}, "abc", "cab"],
        [{"suffix": "ab"}, "cab", "abc"],
        [{"equals-ignore-case": "Äb"}, "äB", "äBc"],
        [{"wildcard": "a*\\*"}, "abc*", "abc"],
        [{"cidr": "10.0.0.0/24"}, "10.0.0.255", "10.0.1.0"],
        [{"numeric": [">", 0, "<=", 5]}, 5, 0],
        [{"exists": true}, null, {"b": 1}],
        [{"anything-but": ["a", 1]}, ["a", "b"], ["a", 1]],
        [{"anything-but": {"suffix": ["a", "b"]}}, "ac", "cb"],
    ]);
    for case in cases.as_array().expect("a list") {
        let bodies = [json!({"k": case[1]}), json!({"k": case[2]}), json!({})];
        assert_eq!(
            bodies.map(|body| accepts(&json!({"k": [case[0]]}), &body)),
            [true, false, false],
            "{case}"
        );
    }
}

#[test]
fn nested_keys_match_within_one_element_and_may_be_absent() {
    let policy = json!({"a": {"b": [1], "c": [{"exists": false}]}});
    assert!(accepts(&policy, &json!({"a": [{"b": 2}, {"b": 1}]})));
    assert!(!accepts(
        &policy,
        &json!({"a": [{"b": 2}, {"b": 1, "c": null}]})
    ));
    assert!(accepts(
        &json!({"a": {"c": [{"exists": false}]}}),
        &json!({})
    ));
    assert!(!accepts(
        &json!({"c": [{"exists": false}]}),
        &json!("no object")
    ));
}

#[test]
fn malformed_and_complex_policies_are_refused() {
    let parses = |policy: &Json| FilterPolicy::parse(Scope::Body, &policy.to_string()).is_ok();
    assert!(parses(
        &json!({"a": vec![1; 50], "$or": [{"b": [1, 2]}, {"c": [1]}]})
    ));
    let cases = json!([
        {"a": vec![1; 51], "$or": [{"b": [1, 2]}, {"c": [1]}]},
        {"a": {"b": vec![1; 76]}},
        {"a": [1], "b": [1], "c": [1], "d": [1], "e": [1], "f": [1]},
        [], {"a": 1}, {"a": []}, {"a": {}}, {"a": [[1]]}, {"a": [{}]},
        {"a": [{"numeric": [">", 2, "<", 1]}]}, {"a": [{"numeric": ["<"]}]},
        {"a": [{"cidr": "*"}]}, {"a": [{"anything-but": {"exists": true}}]},
    ]);
    for case in cases.as_array().expect("a list") {
        assert!(!parses(case), "{case}");
    }
}

proptest! {
    #[test]
    fn keys_and_alternatives_combine_as_booleans(listed in vec(0..4, 1..4), low in 0..4, excluded in 0..4, [a, b, c] in [0..4, 0..4, 0..4]) {
        let policy = json!({"a": listed, "$or": [{"b": [{"numeric": [">=", low]}]}, {"n": {"c": [{"anything-but": excluded}]}}]});
        let expected = listed.contains(&a) && (b >= low || c != excluded);
        prop_assert_eq!(accepts(&policy, &json!({"a": a, "b": b, "n": {"c": c}})), expected);
    }
}

//! Tests the wire formats of requests and responses.

use super::query::{encode, pairs, to_json};
use super::*;
use crate::error::Api;
use proptest::collection::{btree_map, vec};
use proptest::prelude::*;
use serde_json::json;

fn parse(api: Api, form: &str) -> Result<Json> {
    to_json(api, pairs(form.as_bytes())?)
}

proptest! {
    #[test]
    fn batches_survive_both_query_dialects(entries in vec((".*", btree_map(".*", ".*", 1..3)), 1..13)) {
        for (api, list, map, member) in [
            (Api::Sqs, "SendMessageBatchRequestEntry", "MessageAttribute", "Entries"),
            (Api::Sns, "PublishBatchRequestEntries.member", "MessageAttributes.entry", "PublishBatchRequestEntries"),
        ] {
            let (mut form, mut expected) = (String::new(), Vec::new());
            for (i, (id, attributes)) in (1..).zip(&entries) {
                form += &format!("&{list}.{i}.Id={}", encode(id));
                let mut entry = json!({ "Id": id });
                for (j, (name, value)) in (1..).zip(attributes) {
                    let at = format!("&{list}.{i}.{map}.{j}");
                    form += &format!("{at}.Name={}{at}.Value.StringValue={}", encode(name), encode(value));
                    entry["MessageAttributes"][name]["StringValue"] = json!(value);
                }
                expected.push(entry);
            }
            prop_assert_eq!(parse(api, &form), Ok(json!({ member: expected })));
        }
    }

    #[test]
    fn odd_forms_are_parsed_or_rejected(form in "((Tag|member|entry|Key|1|%ff|%|)[.=&]){0,14}") {
        for error in [Api::Sqs, Api::Sns].into_iter().filter_map(|api| parse(api, &form).err()) {
            prop_assert_eq!(error.name, "MalformedQueryString");
        }
    }

    #[test]
    fn bytes_survive_hex(bytes: Vec<u8>) {
        prop_assert_eq!(from_hex(&hex(&bytes)), Some(bytes));
    }
}

#[test]
fn a_single_element_needs_no_index() {
    let parsed = parse(
        Api::Sqs,
        "AttributeName=All&Attribute.Name=a+b&Attribute.Value=%2B",
    );
    assert_eq!(
        parsed,
        Ok(json!({"AttributeNames": ["All"], "Attributes": {"a b": "+"}}))
    );
}

#[test]
fn the_number_and_depth_of_parameters_are_limited() {
    assert_eq!(
        parse(Api::Sqs, &"a=1&".repeat(2001)),
        Err(too_many_parameters())
    );
    assert!(parse(Api::Sqs, &"a.".repeat(100_000)).is_err());
    let body = |value: Json| parse_json(json!({ "a": value }).to_string().as_bytes());
    assert_eq!(body(vec![0; 10_000].into()), Err(too_many_parameters()));
    assert!(body("\",".repeat(10_000).into()).is_ok());
    assert!(parse_json(b"[]").is_err());
}

#[test]
fn xml_escapes_keys_and_values() {
    let text = xml::response(
        Api::Sqs,
        "ListQueueTags",
        &json!({"Tags": {"<a>": "&\r\0"}}),
        "1",
    );
    assert!(
        text.contains("<Tag><Key>&lt;a&gt;</Key><Value>&amp;&#xD;\u{fffd}</Value></Tag>"),
        "{text}"
    );
}

//! Tests the parsing and the evaluation of selectors.

mod model;

use super::*;
use crate::Value;
use serde::de::value::{Error as SerdeError, StrDeserializer};

fn with_properties<const N: usize>(properties: [(&str, Value); N]) -> Message {
    let properties = properties.map(|(name, value)| (name.to_owned(), value));
    Message {
        properties: properties.into(),
        ..Message::default()
    }
}

fn truth(sql: &str, message: &Message) -> Option<bool> {
    let filter = Filter::parse(sql).unwrap_or_else(|error| panic!("{sql}: {error}"));
    let truth = filter.expression.truth(message);
    assert_eq!(filter.matches(message), truth == Some(true), "{sql}");
    truth
}

fn assert_all(selectors: &[&str], message: &Message, expected: Option<bool>) {
    for sql in selectors {
        assert_eq!(truth(sql, message), expected, "{sql}");
    }
}

fn error(sql: &str) -> String {
    match Filter::parse(sql) {
        Err(Error::Invalid(text)) => text,
        other => panic!("{sql}: {other:?}"),
    }
}

#[test]
fn numbers_of_all_types_and_numeric_strings_compare_by_value() {
    let decimal = Value::Decimal {
        scale: 2,
        unscaled: 1999,
    };
    let message = with_properties([
        ("largest", Value::U64(u64::MAX)),
        ("smallest", Value::I64(i64::MIN)),
        ("single", Value::F32(0.1)),
        ("price", decimal),
        ("time", Value::Timestamp(5)),
        ("ten", Value::text("10")),
        ("half", Value::text("5e-1")),
        ("word", Value::text("inf")),
        ("nan", Value::F64(f64::NAN)),
        ("flag", Value::text("True")),
        ("list", Value::List(Vec::new())),
    ]);
    let true_ones = [
        "largest = 18446744073709551615 AND largest > 18446744073709551614",
        "smallest = -9223372036854775808 AND smallest - 1 < smallest",
        "single = 0.1f AND price = 19.99 AND time = 5L",
        "ten > 9 AND ten < '9' AND ten = 0xA AND ten = 1E+1 AND ten = 10. AND ten = 010",
        "half = .5d AND half IN (-0.5, +0.5) AND ten / 4 = 2 AND ten / 4.0 = 2.5",
        "0xE+1 = 15 AND 7.5 % 2 = 1.5 AND half * 4 - 0.5 + 1 = 2.5",
        "flag AND flag = TRUE AND list IS NOT NULL",
    ];
    assert_all(&true_ones, &message, Some(true));
    let false_ones = [
        "word > 1",
        "word <> 1",
        "nan = nan",
        "list = list",
        "time LIKE '5'",
    ];
    assert_all(&false_ones, &message, Some(false));
    let unknown = [
        "ten / 0 = 1",
        "largest * largest > 0",
        "word + 1 = 1",
        "word",
    ];
    assert_all(&unknown, &message, None);
}

#[test]
fn names_reach_properties_and_standard_fields() {
    let text = |text: &str| Some(text.to_owned());
    let message = Message {
        key: Some("k".into()),
        id: text("i"),
        correlation_id: text("c"),
        reply_to: text("r"),
        subject: text("s"),
        content_type: text("t"),
        content_encoding: text("e"),
        exchange: text("x"),
        routing_key: text("a.b"),
        user: text("u"),
        priority: Some(7),
        ttl_ms: Some(8),
        sent_ms: Some(9),
        ..with_properties([
            ("trace-id", Value::text("first")),
            ("trace-id", Value::text("it's")),
            ("a]\"", Value::I8(1)),
            ("größe.cm", Value::I8(2)),
            ("JMSType", Value::I8(3)),
            ("exists", Value::Null),
        ])
    };
    let selectors = [
        "sys.Key = 'k' AND sys.SessionId = 'k' AND sys.PartitionKey = 'k' AND JMSXGroupID = 'k'",
        "SYS.messageid = 'i' AND JMSMessageID = 'i' AND jmsmessageid IS NULL",
        "sys.CorrelationId = 'c' AND JMSCorrelationID = 'c' AND sys.ReplyTo = 'r'",
        "sys.Subject = 's' AND sys.Label = 's' AND JMSType = 's' AND user.JMSType = 3",
        "sys.ContentType = 't' AND sys.ContentEncoding = 'e' AND sys.Exchange = 'x'",
        "sys.RoutingKey LIKE 'a.%' AND sys.UserId = 'u' AND JMSXUserID = 'u'",
        "sys.Priority = 7 AND JMSPriority = 7 AND sys.TimeToLive = 8",
        "sys.Timestamp = 9 AND JMSTimestamp = 9 AND JMSDeliveryMode = 'PERSISTENT'",
        r#""trace-id" = 'it''s' and [trace-id] = user.[trace-id]"#,
        r#"[a]]"] = 1 AND "a]""" = 1 AND größe.cm = 2"#,
        "exists is null AND exists(exists) AND NOT EXISTS(other) AND EXISTS(sys.Key)",
    ];
    assert_all(&selectors, &message, Some(true));
    assert_eq!(truth("sys.Priority >= 0", &Message::default()), None);
    assert_eq!(truth("EXISTS(sys.Key)", &Message::default()), Some(false));
}

#[test]
fn errors_name_the_position() {
    for (sql, position, reason) in [
        ("", 1, "expected a name or a value"),
        ("é = ", 5, "expected a name or a value"),
        ("a = 1 b", 7, "expected an operator or the end"),
        ("a = 'b", 5, "the closing ' is missing"),
        ("a = \u{1b}", 5, "unexpected character '\\u{1b}'"),
        ("a = 1x", 5, "the number is malformed or too large"),
        ("a = 1e999", 5, "the number is malformed or too large"),
        ("(a = 1", 7, "expected ')'"),
        ("a + 1", 1, "expected a condition"),
        ("a AND 'b'", 7, "expected a condition"),
        ("a + 'b' = 1", 5, "expected a number"),
        ("a NOT NULL", 7, "expected 'BETWEEN', 'IN' or 'LIKE'"),
        ("a IN (1, b)", 10, "expected a literal"),
        ("a LIKE b", 8, "expected a string in single quotes"),
        ("a LIKE '' ESCAPE ''", 18, "ESCAPE takes one character"),
        (
            "a LIKE '!' ESCAPE '!'",
            8,
            "the pattern ends with the escape character",
        ),
        ("sys.Color = 1", 1, "unknown field 'sys.Color'"),
        ("like = 1", 1, "expected a name or a value"),
    ] {
        let expected = format!("invalid filter at position {position}: {reason}");
        assert_eq!(error(sql), expected);
    }
}

#[test]
fn selectors_work_up_to_each_limit_and_are_refused_beyond() {
    type Selector = fn(usize) -> String;
    let cases: [(Selector, usize, &str); 6] = [
        (|n| format!("{:n$}", "TRUE"), FILTER_BYTES_MAX, "bytes"),
        (
            |n| "(".repeat(n) + "TRUE" + &")".repeat(n),
            FILTER_DEPTH_MAX,
            "nesting",
        ),
        (|n| "NOT ".repeat(n) + "TRUE", FILTER_DEPTH_MAX, "nesting"),
        (|n| "-".repeat(n) + "1 = 1", FILTER_DEPTH_MAX, "nesting"),
        (
            |n| "a = 1 OR ".repeat(n) + "TRUE",
            FILTER_NAMES_MAX,
            "names",
        ),
        (
            |n| format!("a LIKE '{}%{}'", "x".repeat(300), "x".repeat(n)),
            127,
            "pattern",
        ),
    ];
    let message = with_properties([("a", Value::text("x".repeat(500)))]);
    for (selector, limit, word) in cases {
        assert_eq!(truth(&selector(limit), &message), Some(true), "{word}");
        for beyond in [limit + 1, limit * 10] {
            let error = error(&selector(beyond));
            assert!(error.contains(word) || error.contains("bytes"), "{error}");
        }
    }
    let chain = "1+".repeat(2000) + "0 = 2000";
    assert_eq!(truth(&chain, &message), Some(true));
}

#[test]
fn a_pattern_with_many_wildcards_does_not_backtrack() {
    let message = with_properties([("a", Value::text("x".repeat(100_000)))]);
    let sql = format!("a LIKE '{}y'", "%x".repeat(100));
    assert_eq!(truth(&sql, &message), Some(false));
}

#[test]
fn a_filter_is_serialized_as_its_text() {
    let filter = Filter::parse(" a  = 1").unwrap();
    assert_eq!(filter.text(), " a  = 1");
    assert_eq!(serde_json::to_string(&filter).unwrap(), r#"" a  = 1""#);
    let read = |text| Filter::deserialize(StrDeserializer::<SerdeError>::new(text));
    assert_eq!(read(" a  = 1").unwrap(), filter);
    assert_ne!(read("a = 2").unwrap(), filter);
    assert!(read("a =").is_err());
}

//! Conversion from and to JSON, which validates.

use crate::{accepts, assert_fails, expand, schema};

#[test]
fn a_record_becomes_one_line_with_its_order_and_digits() {
    let text = expand("{\n 'b': 1.10,\n 'a': ['\\u00e9\\n', 12345678901234567890123] }");
    let line = expand("{'b':1.10,'a':['é\\n',12345678901234567890123]}");
    assert_eq!(schema("false").decode(text.as_bytes()), Ok(line.clone()));
    assert_eq!(schema("true").encode(&text, None), Ok(line.into_bytes()));
    assert_fails(schema("true").decode(b"\"\xff\""), "not UTF-8");
    assert_fails(schema("true").decode(b"{} x"), "column 4");
}

#[test]
fn each_keyword_is_checked() {
    for (text, valid, invalid) in [
        ("{'type':['integer','null']}", "1.0", "1.5"),
        ("{'enum':[{'a':1,'b':2}]}", "{'b':2.0,'a':1}", "{'a':1}"),
        ("{'const':1,'enum':[1,2]}", "1", "2"),
        (
            "{'minimum':1,'exclusiveMinimum':1}",
            "1.00000000000000000001",
            "1",
        ),
        ("{@4,'maximum':1,'exclusiveMaximum':true}", "0", "1"),
        ("{'multipleOf':0.01}", "19.99", "19.999"),
        ("{'maxLength':1}", "'😀'", "'ab'"),
        ("{'pattern':'^a'}", "'ab'", "'ba'"),
        ("{'minItems':1}", "[0]", "[]"),
        ("{'uniqueItems':true}", "[1,'1']", "[1,1.0]"),
        (
            "{'items':[{'type':'null'}],'additionalItems':false}",
            "[null]",
            "[null,1]",
        ),
        (
            "{@2020,'prefixItems':[true],'items':{'type':'null'}}",
            "[1,null]",
            "[1,1]",
        ),
        (
            "{@2020,'prefixItems':[true],'unevaluatedItems':false}",
            "[1]",
            "[1,1]",
        ),
        (
            "{@2020,'contains':{'const':1},'maxContains':1}",
            "[0,1]",
            "[1,1]",
        ),
        ("{'contains':{'const':1}}", "[1,1]", "[0]"),
        (
            "{'required':['a'],'maxProperties':1}",
            "{'a':1}",
            "{'a':1,'b':1}",
        ),
        (
            "{'patternProperties':{'^x':true},'additionalProperties':false}",
            "{'x1':1}",
            "{'y':1}",
        ),
        (
            "{@2020,'properties':{'a':true},'unevaluatedProperties':false}",
            "{'a':1}",
            "{'b':1}",
        ),
        ("{'propertyNames':{'maxLength':1}}", "{'a':1}", "{'ab':1}"),
        ("{'dependencies':{'a':['b']}}", "{'b':1}", "{'a':1}"),
        (
            "{'dependencies':{'a':{'required':['b']}}}",
            "{'a':1,'b':1}",
            "{'a':1}",
        ),
        ("{'allOf':[{'minimum':1},{'maximum':2}]}", "2", "3"),
        ("{'anyOf':[{'minimum':2},{'maximum':0}]}", "0", "1"),
        ("{'oneOf':[{'minimum':1},{'maximum':2}]}", "3", "2"),
        ("{'not':{'type':'null'}}", "1", "null"),
        (
            "{'if':{'minimum':5},'then':{'const':6},'else':{'const':1}}",
            "1",
            "5",
        ),
        (
            "{@2020,'$ref':'#/$defs/a','minimum':5,'$defs':{'a':true}}",
            "5",
            "4",
        ),
    ] {
        assert!(accepts(&schema(text), valid), "{text} {valid}");
        assert!(!accepts(&schema(text), invalid), "{text} {invalid}");
    }
}

#[test]
fn a_keyword_that_is_not_checked_rejects_nothing() {
    for (text, value) in [
        ("{'format':'date'}", "'b'"),
        ("{'pattern':'(?=a)'}", "'b'"),
        ("{'not':{'pattern':'(?=a)'}}", "'b'"),
        ("{'oneOf':[{'pattern':'(?=a)'},{'pattern':'(?=b)'}]}", "'b'"),
        (
            "{@2020,'allOf':[{'properties':{'a':true}}],'unevaluatedProperties':false}",
            "{'a':1}",
        ),
    ] {
        assert!(accepts(&schema(text), value), "{text}");
    }
}

#[test]
fn an_error_names_the_property() {
    let order = schema(
        "{'title':'Order','properties':{'lines':{'items':{'anyOf':[{'type':'null'},
          {'type':'object','properties':{'n':{'minimum':1}},'required':['n'],'additionalProperties':false}]}}}}",
    );
    for (line, expected) in [
        ("{'n':0}", "Order.lines[0].n: expected at least 1, found 0"),
        ("{}", "Order.lines[0].n: the required property is missing"),
        (
            "{'n':1,'m':1}",
            "Order.lines[0].m: the schema allows no such property",
        ),
        ("7", "Order.lines[0]: expected null or object, found 7"),
    ] {
        let json = expand(&format!("{{'lines':[{line}]}}"));
        assert_fails(order.encode(&json, None), expected);
    }
}

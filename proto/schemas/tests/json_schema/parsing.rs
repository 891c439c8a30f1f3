//! Parsing, printing and references.

use crate::{accepts, assert_fails, expand, parse_with, schema};
use tidelog_schemas::{Format, fingerprint};

#[test]
fn the_stored_text_keeps_the_order_and_the_normal_form_sorts() {
    let posted =
        "\u{feff}{\r\n 'title': 'Caf\\u00e9', 'maximum': 1e-05,\r\n 'enum': [{'b': 1.0, 'a': 2}] }";
    let parsed = schema(posted);
    let stored = expand("{'title':'Café','maximum':0.00001,'enum':[{'b':1.0,'a':2}]}");
    assert_eq!(parsed.text(), stored);
    let normalized = expand("{'enum':[{'a':2,'b':1.0}],'maximum':0.00001,'title':'Café'}");
    assert_eq!(parsed.normalized_text(), normalized);
    assert_eq!(parsed.record_names(), ["Café"]);
    let hash = |text: &str| fingerprint(Format::Json, &expand(text));
    assert_eq!([hash(&stored), hash(&normalized)], [hash(posted); 2]);
}

#[test]
fn references_resolve_by_pointer_anchor_id_and_dependency() {
    let dependencies = [
        (
            "inner.json",
            "{'$defs':{'n':{'type':'integer'}},'$ref':'#/$defs/n'}",
        ),
        ("dir/outer.json", "{'$ref':'inner.json'}"),
        ("by name", "{'$id':'s://host/a/id.json','type':'integer'}"),
    ];
    for text in [
        "{'$ref':'#/definitions/a~1b%20c','definitions':{'a/b c':{'type':'integer'}}}",
        "{'$ref':'#/x/1','x':[0,{'type':'integer'}]}",
        "{'$ref':'#n','definitions':{'a':{'$id':'#n','type':'integer'}}}",
        "{@4,'$ref':'n.json','definitions':{'a':{'id':'n.json','type':'integer'}}}",
        "{@2020,'$ref':'#n','$defs':{'a':{'$anchor':'n','type':'integer'}}}",
        "{'$ref':'dir/outer.json'}",
        "{'$id':'s://host/a/root.json','allOf':[{'$id':'../b/','$ref':'id.json'}]}",
        "{'$id':'s://host/root.json','$ref':'inner.json#/$defs/n'}",
        "{'$id':'s://host/b/root.json','$ref':'../a/id.json#'}",
        "{'$ref':'by name','minimum':5}",
    ] {
        let parsed = parse_with(text, &dependencies).expect(text);
        assert!(accepts(&parsed, "1") && !accepts(&parsed, "'a'"), "{text}");
    }
    assert_fails(
        parse_with("{}", &[("a", "{'type':1}")]),
        "a#: \"type\" must be",
    );
    assert_fails(
        parse_with("{}", &[("a", "{")]),
        "in the reference a: invalid JSON",
    );
}

#[test]
fn an_invalid_schema_is_rejected_with_the_place_and_the_reason() {
    for (text, expected) in [
        ("[]", "#: expected a schema, found an array"),
        ("{} // no comments", "expected the end"),
        (
            "{'properties':{'a':{'type':'int'}}}",
            "#/properties/a: \"type\" must be",
        ),
        (
            "{'anyOf':[{},{'required':true}]}",
            "#/anyOf/1: \"required\" must be",
        ),
        ("{'oneOf':[]}", "at least one schema"),
        ("{'minLength':-1}", "\"minLength\" must be"),
        ("{'maxItems':1.5}", "\"maxItems\" must be"),
        ("{'multipleOf':0}", "above 0"),
        ("{'title':1}", "\"title\" must be a string"),
        ("{'exclusiveMinimum':true}", "must be a number"),
        ("{@4,'exclusiveMinimum':1}", "must be a boolean"),
        ("{@2020,'items':[{}]}", "#/items: expected a schema"),
        (
            "{@2020,'dependentRequired':{'a':{}}}",
            "#/dependentRequired/a: expected an array",
        ),
        (
            "{'items':{'$ref':'#/nope'}}",
            "#/items: the $ref \"#/nope\" is neither",
        ),
        ("{'$ref':'http://127.0.0.1:1/a.json'}", "never fetched"),
        ("{'$ref':'#'}", "cycle"),
        ("{'anyOf':[{'type':'null'},{'not':{'$ref':'#'}}]}", "cycle"),
    ] {
        assert_fails(parse_with(text, &[]), expected);
    }
}

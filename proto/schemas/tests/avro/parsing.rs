//! Parsing and printing.

use crate::{assert_fails, parse_with, quoted, record, schema};
use tidelog_schemas::{Format, fingerprint};

#[test]
fn the_stored_text_has_the_order_and_the_spelling_of_avro_java() {
    let posted = "\u{feff}{ // An order.\r\n 'z':1e3, 'aliases':['shop.Old'], 'name':'shop.Order', 'fields':[
        {'x':true, 'aliases':['b','a'], 'order':'DESCENDING', 'default':'1.50', 'type':{'type':'double'}, 'name':'price'},
        {'name':'id', 'type':{'size':2, 'name':'Id', 'namespace':'shop', 'type':'fixed'}, 'order':'ascending'},
        {'name':'ids', 'type':{'items':'shop.Id', 'type':'array', 'name':'dropped'}}
    ], 'a':{'y':1,'x':2}, 'doc':'\\u00e9\\u001f', 'type':'record'}";
    let stored = "{'type':'record','name':'Order','namespace':'shop','doc':'é\\u001F','fields':[\
        {'name':'price','type':'double','default':1.5,'order':'descending','aliases':['b','a'],'x':true},\
        {'name':'id','type':{'type':'fixed','name':'Id','size':2}},\
        {'name':'ids','type':{'type':'array','items':'Id'}}\
        ],'z':1000.0,'a':{'y':1,'x':2},'aliases':['Old']}";
    let parsed = schema(posted);
    assert_eq!(parsed.text(), quoted(stored));
    let normalized = stored.replace("['b','a']", "['a','b']");
    let normalized = normalized.replace(
        "'z':1000.0,'a':{'y':1,'x':2}",
        "'a':{'x':2,'y':1},'z':1000.0",
    );
    assert_eq!(parsed.normalized_text(), quoted(&normalized));
    assert_eq!(parsed.record_names(), ["shop.Order"]);
    let hash = |text| fingerprint(Format::Avro, &quoted(text));
    assert_eq!(hash(posted), hash(stored));
}

#[test]
fn referenced_types_stay_names_unless_they_are_resolved() {
    let id = "{'type':'fixed','name':'Id','namespace':'a','size':2}";
    let user = record("a.User", "{'name':'id','type':'Id'}");
    let parsed = parse_with("['a.User','a.Id']", &[id, &user]).expect("valid");
    assert_eq!(parsed.text(), quoted("['a.User','a.Id']"));
    assert_eq!(parsed.record_names(), ["a.User", "a.Id"]);
    let resolved = "[{'type':'record','name':'User','namespace':'a','fields':[\
        {'name':'id','type':{'type':'fixed','name':'Id','size':2}}]},'a.Id']";
    assert_eq!(parsed.formatted("resolved"), Some(quoted(resolved)));
    assert_fails(
        parse_with("'a.User'", &[&user]),
        "reference dependency: User.id: the type a.Id",
    );
}

#[test]
fn a_type_may_be_used_before_its_definition_and_defined_again_equally() {
    let id = "{'type':'fixed','name':'Id','size':2}";
    let fields = |a, b| {
        record(
            "R",
            &format!("{{'name':'a','type':{a}}},{{'name':'b','type':{b}}}"),
        )
    };
    let stored = quoted(&fields(id, "'Id'"));
    for text in [
        fields("'Id'", id),
        fields(id, id),
        fields(id, "{'type':'Id'}"),
    ] {
        assert_eq!(schema(&text).text(), stored);
        assert_eq!(
            fingerprint(Format::Avro, &quoted(&text)),
            fingerprint(Format::Avro, &stored)
        );
    }
    assert_eq!(
        parse_with(&stored, &[id, id]).expect("valid").text(),
        stored
    );
    let other = id.replace('2', "3");
    assert_fails(
        parse_with(&fields(id, &other), &[]),
        "Id has two different definitions",
    );
    assert_fails(
        parse_with(id, &[&other]),
        "Id has two different definitions",
    );
}

#[test]
fn a_dependency_may_have_the_invalid_names_and_defaults_that_other_registries_accepted() {
    let old = record("a-b.Old", "{'name':'x','type':'string','default':null}");
    assert_fails(parse_with(&old, &[]), "invalid name \"a-b\"");
    let parsed = parse_with("'a-b.Old'", &[&old]).expect("tolerated");
    assert_eq!(parsed.decode(b"\x02y"), Ok(quoted("{'x':'y'}")));
    assert_fails(
        parsed.encode("{}", None),
        "Old.x: expected string, found null",
    );
}

#[test]
fn an_invalid_schema_is_rejected_with_the_place_and_the_reason() {
    let field = |rest: &str| record("R", &format!("{{'name':'f',{rest}}}"));
    for (text, expected) in [
        (String::new(), "line 1, column 1: expected a value"),
        ("'int'\n x".into(), "line 2, column 2: expected the end"),
        ("{}".into(), "\"type\" is missing"),
        (record("1R", ""), "invalid name \"1R\""),
        (record("int", ""), "cannot be named int"),
        (
            record("R", "{'name':'a\\u001b','type':'int'}"),
            "invalid field name \"a\\u{1b}\"",
        ),
        (
            field("'type':'int'},{'name':'f','type':'int'"),
            "R.f: the record has this field twice",
        ),
        (
            field("'type':'Nope'"),
            "R.f: the type Nope is neither defined",
        ),
        (field("'type':'.R'"), "R.f: the name .R begins with a dot"),
        (field("'type':7"), "R.f: 7 is not a type"),
        (
            field("'type':['int','int']"),
            "R.f: the union has int twice",
        ),
        (
            field("'type':[['int']]"),
            "R.f: a union cannot contain a union",
        ),
        (field("'type':'int','order':'up'"), "R.f: \"order\" must be"),
        (
            field("'type':'int','aliases':[1]"),
            "R.f: \"aliases\" must be",
        ),
        (
            field("'type':'int','default':2147483648"),
            "R.f: invalid default: expected int",
        ),
        (
            field("'type':['null','int'],'default':'x'"),
            "expected one of [null, int], found \"x\"",
        ),
        (
            field("'type':{'type':'map','values':'int'},'default':{'k':1.5}"),
            "R.f.k: invalid default",
        ),
        (
            field(&format!("'type':{}", record("R", ""))),
            "R has two different definitions",
        ),
        (
            "{'type':'enum','name':'E','symbols':['A','A']}".into(),
            "symbol A twice",
        ),
        (
            "{'type':'enum','name':'E','symbols':['A'],'default':'B'}".into(),
            "B is not a symbol",
        ),
        (
            "{'type':'fixed','name':'F','size':-1}".into(),
            "F: \"size\" must be",
        ),
    ] {
        assert_fails(parse_with(&text, &[]), expected);
    }
}

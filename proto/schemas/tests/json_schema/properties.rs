//! Properties of random schemas. They use few names and numbers, so that they often overlap.

use crate::{accepts, expand, schema};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;
use tidelog_schemas::{Format, fingerprint};

const KEYWORDS: &[&str] = &[
    "'type':'integer'",
    "'type':['number','null']",
    "'type':'string'",
    "'type':'object'",
    "'type':'array'",
    "'enum':[1,'a',null]",
    "'const':1",
    "'minimum':1",
    "'minimum':2",
    "'exclusiveMaximum':2",
    "'multipleOf':2",
    "'multipleOf':0.5",
    "'maxLength':1",
    "'pattern':'b'",
    "'required':['a']",
    "'maxProperties':1",
    "'minItems':1",
    "'maxItems':1",
    "'uniqueItems':true",
    "'additionalProperties':false",
    "'dependencies':{'a':['b']}",
    "'items':{'$ref':'#'}",
];

/// Keywords in which `X` and `Y` stand for subschemas.
const APPLICATORS: &[&str] = &[
    "'properties':{'a':X}",
    "'properties':{'a':X,'b':Y}",
    "'patternProperties':{'a':X}",
    "'patternProperties':{'b':X}",
    "'additionalProperties':X",
    "'propertyNames':X",
    "'items':X",
    "'items':[X],'additionalItems':Y",
    "'contains':X",
    "'anyOf':[X,Y]",
    "'allOf':[X,Y]",
    "'not':X",
    "'if':X,'then':Y",
    "'if':X,'else':Y",
    "'dependencies':{'b':X}",
];

const VALUES: &[&str] = &[
    "null",
    "true",
    "0",
    "1",
    "1.5",
    "1.25",
    "2",
    "3",
    "'a'",
    "'ab'",
    "[]",
    "[1]",
    "['a']",
    "[1,1]",
    "[2,'ab']",
    "[[],null]",
    "{}",
    "{'a':1}",
    "{'a':'ab'}",
    "{'b':2}",
    "{'ab':null}",
    "{'c':0}",
    "{'a':2,'b':'a'}",
    "{'a':{'a':0},'c':[]}",
];

fn object(keywords: &[String]) -> String {
    format!("{{{}}}", keywords.join(","))
}

fn keyword() -> impl Strategy<Value = String> {
    let simple = select(KEYWORDS).prop_map(str::to_owned);
    simple.prop_recursive(3, 12, 2, |inner| {
        let subschema = || vec(inner.clone(), 0..3).prop_map(|keywords| object(&keywords));
        (select(APPLICATORS), subschema(), subschema())
            .prop_map(|(keyword, x, y)| keyword.replace('X', &x).replace('Y', &y))
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(500))]

    #[test]
    fn a_compatible_reader_accepts_the_values_of_the_writer(
        keywords in vec(keyword(), 1..4),
        (from, to) in (select(KEYWORDS), select(KEYWORDS)),
        other in keyword(),
    ) {
        let text = object(&keywords);
        let texts = [text.replace(from, to), object(&keywords[1..]), object(&[other]), text];
        let schemas = texts.each_ref().map(|text| schema(text));
        let accepted = schemas.each_ref().map(|s| Vec::from_iter(VALUES.iter().filter(|v| accepts(s, v))));
        for (reader, writer) in (0..16).map(|pair| (pair / 4, pair % 4)) {
            let found = schemas[reader].check_reads(&schemas[writer])?;
            prop_assert!(reader != writer || found.is_empty(), "{}: {found:?}", texts[reader]);
            let lost = accepted[writer].iter().find(|value| !accepted[reader].contains(value));
            prop_assert!(
                lost.is_none() || !found.is_empty(),
                "{} does not read {lost:?} of {}", texts[reader], texts[writer]
            );
        }
    }

    #[test]
    fn fingerprints_are_equal_exactly_if_normal_forms_are(a in vec(keyword(), 0..3), b in keyword()) {
        let (first, second) = (object(&a), object(&[b]));
        let hash = |text: &str| fingerprint(Format::Json, &expand(text));
        let normalized = schema(&first).normalized_text();
        prop_assert_eq!(hash(&normalized.replace(',', " ,\n")), hash(&first));
        let is_same = normalized == schema(&second).normalized_text();
        prop_assert_eq!(hash(&first) == hash(&second), is_same);
    }
}

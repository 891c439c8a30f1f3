//! Conversion from and to JSON.

use crate::{assert_fails, quoted, record, schema};

const DECIMAL: &str = "{'type':'bytes','logicalType':'decimal','precision':5,'scale':2}";
const FIXED_DECIMAL: &str =
    "{'type':'fixed','name':'D','size':3,'logicalType':'decimal','precision':5}";
const NULLABLE_MAP: &str = "['null',{'type':'map','values':'int'}]";

#[test]
fn records_convert_to_readable_json_and_back() {
    let misleading = format!("['int',{}]", record("R", "{'name':'int','type':'int'}"));
    let cases: &[(&str, &[u8], &str)] = &[
        (
            "'long'",
            b"\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01",
            "-9223372036854775808",
        ),
        ("'float'", &0.1_f32.to_le_bytes(), "0.1"),
        ("'double'", &f64::NEG_INFINITY.to_le_bytes(), "'-Infinity'"),
        ("'bytes'", b"\x06\x00a\xff", "'\\u0000aÿ'"),
        (
            "{'type':'array','items':'null'}",
            b"\x04\x00",
            "[null,null]",
        ),
        ("['null','string']", b"\x02\x02x", "'x'"),
        ("['int','long']", b"\x02\x02", "{'long':1}"),
        ("['string','float']", b"\x02\x00\x00\x80\x3f", "1.0"),
        (
            "['string','float']",
            b"\x02\x00\x00\xc0\x7f",
            "{'float':'NaN'}",
        ),
        ("['float','string']", b"\x02\x06NaN", "'NaN'"),
        (NULLABLE_MAP, b"\x02\x02\x02k\x02\x00", "{'k':1}"),
        (
            NULLABLE_MAP,
            b"\x02\x02\x06map\x02\x00",
            "{'map':{'map':1}}",
        ),
        (
            NULLABLE_MAP,
            b"\x02\x04\x06map\x02\x02k\x04\x00",
            "{'map':1,'k':2}",
        ),
        (&misleading, b"\x02\x02", "{'R':{'int':1}}"),
        (DECIMAL, b"\x04\x30\x39", "123.45"),
        (DECIMAL, b"\x02\xfb", "-0.05"),
        (DECIMAL, b"\x04\x00\x41", "'\\u0000A'"),
        (FIXED_DECIMAL, b"\xff\xff\x7f", "-129"),
    ];
    for &(text, bytes, json) in cases {
        let (schema, json) = (schema(text), quoted(json));
        assert_eq!(schema.decode(bytes).as_ref(), Ok(&json), "{text}");
        assert_eq!(schema.encode(&json, None).as_deref(), Ok(bytes), "{text}");
    }
}

#[test]
fn encoding_accepts_wrappers_chooses_branches_and_fills_in_defaults() {
    let a = record("A", "{'name':'a','type':'int'}");
    let b = record(
        "B",
        "{'name':'b','type':'int'},{'name':'c','type':['long','int'],'default':3}",
    );
    let records = format!("[{a},{b}]");
    let cases: &[(&str, &str, &[u8])] = &[
        ("['null','string']", "{'string':'x'}", b"\x02\x02x"),
        ("['int','long']", "2147483648", b"\x02\x80\x80\x80\x80\x10"),
        ("['float','double']", "0", b"\x02\0\0\0\0\0\0\0\0"),
        (&records, "{'b':1}", b"\x02\x02\x00\x06"),
        (NULLABLE_MAP, "{'map':1}", b"\x02\x02\x06map\x02\x00"),
        (DECIMAL, "1e0", b"\x02\x64"),
    ];
    for &(text, json, bytes) in cases {
        let encoded = schema(text).encode(&quoted(json), None);
        assert_eq!(encoded.as_deref(), Ok(bytes), "{text} {json}");
    }
}

#[test]
fn a_quoted_decimal_is_a_number_or_is_refused() {
    let nullable = format!("['null',{DECIMAL}]");
    for (text, json) in [
        (DECIMAL.to_owned(), "@"),
        (FIXED_DECIMAL.replace("5}", "5,'scale':2}"), "@"),
        (nullable.clone(), "@"),
        (nullable.clone(), "{'bytes':@}"),
        (format!("{{'type':'array','items':{DECIMAL}}}"), "[@]"),
        (format!("{{'type':'map','values':{nullable}}}"), "{'k':@}"),
    ] {
        let encode = |value: &str| schema(&text).encode(&quoted(&json.replace('@', value)), None);
        for number in ["12.50", "-0.05", "125", "1.25e1", "0"] {
            let expected = encode(number).expect(number);
            assert_eq!(encode(&format!("'{number}'")), Ok(expected), "{text}");
        }
        for other in [
            "'12,50'", "'$12'", "''", "'1.234'", "'1000'", "'NaN'", "'+1'", "true",
        ] {
            assert_fails(encode(other), "decimal");
        }
    }
    assert_fails(schema(DECIMAL).encode("null", None), "expected a decimal");
    let unsupported = schema("{'type':'bytes','logicalType':'big-decimal'}");
    assert_fails(unsupported.encode("\"12.50\"", None), "decimal");
    let field = format!("{{'name':'price','type':{DECIMAL},'default':'0.00'}}");
    assert_fails(
        schema(&record("R", &field)).encode("{}", None),
        "give the field a value",
    );
    let raw = schema(DECIMAL).encode_confluent(
        "\"09\"",
        None,
        &mut tidelog_schemas::Allowance::default(),
    );
    assert_eq!(raw.as_deref(), Ok(&b"\x0409"[..]));
}

fn order() -> tidelog_schemas::Schema {
    let fields =
        format!("{{'name':'n','type':'int'}},{{'name':'price','type':{DECIMAL},'default':'a'}}");
    let lines = format!(
        "{{'type':'array','items':['null',{}]}}",
        record("Line", &fields)
    );
    schema(&record(
        "Order",
        &format!("{{'name':'lines','type':{lines}}}"),
    ))
}

#[test]
fn an_encoding_error_names_the_field() {
    for (line, expected) in [
        ("{'n':'1'}", "Order.lines[1].n: expected int, found \"1\""),
        ("{}", "Order.lines[1].n: the field is missing"),
        (
            "{'n':1,'m':1}",
            "Order.lines[1].m: the schema has no such field",
        ),
        (
            "{'n':1,'price':0.001}",
            "price: expected a decimal with at most 3 digits",
        ),
        (
            "{'n':1,'price':1000}",
            "price: expected a decimal with at most 3 digits",
        ),
        ("{'n':1,'price':'€'}", "price: expected a decimal"),
        (
            "true",
            "Order.lines[1]: expected one of [null, Line], found true",
        ),
    ] {
        let json = quoted(&format!("{{'lines':[null,{line}]}}"));
        assert_fails(order().encode(&json, None), expected);
    }
    assert_fails(
        schema(FIXED_DECIMAL).encode("\"ab\"", None),
        "D: expected a decimal",
    );
    assert_fails(schema("'float'").encode("1e39", None), "$: expected float");
}

#[test]
fn a_decoding_error_names_the_field() {
    let cases: [(&[u8], &str); 6] = [
        (
            b"\x02\x04",
            "Order.lines[0]: the index 2 names none of the 2 branches",
        ),
        (
            b"\x02\x02\x80\x80\x80\x80\x10",
            "lines[0].n: 2147483648 is too large",
        ),
        (
            b"\x02\x02\x00\x01",
            "lines[0].price: the length -1 is invalid",
        ),
        (
            b"\x02\x02\x00\xfe\xff\xff\xff\x7f",
            "lines[0].price: the record ends too early",
        ),
        (
            &[0xff; 11],
            "Order.lines: the integer has more than 64 bits",
        ),
        (b"\x00\x00\x00", "Order: the record has 2 more bytes"),
    ];
    for (bytes, expected) in cases {
        assert_fails(order().decode(bytes), expected);
    }
    assert_fails(schema("'string'").decode(b"\x02\xff"), "not UTF-8");
    assert_fails(schema("'boolean'").decode(b"\x02"), "not a boolean");
}

#[test]
fn the_standard_json_encoding_has_all_fields_and_wraps_the_values_of_unions() {
    let fields = "{'name':'a','type':['null','string'],'default':null}";
    let schema = schema(&record("R", fields));
    let check = |json: &str| schema.check_json(&quoted(json));
    assert_eq!(check("{'a':null}"), Ok(()));
    assert_eq!(check("{'a':{'string':'x'}}"), Ok(()));
    assert_fails(check("{'a':'x'}"), "names one of the types");
    assert_fails(check("{'a':{'string':1}}"), "string");
    assert_fails(check("{}"), "the field is missing");
    assert_fails(check("{'a':1,'a':null}"), "is repeated");
    assert_fails(check("{'a':{'string':1,'string':'x'}}"), "is repeated");
    assert_fails(check("{'a':null,'b':1}"), "no such field");
}

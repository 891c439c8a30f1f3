//! Reads the XML of a request into a small tree, and writes the XML of a response.
//!
//! The reader ignores namespaces, because the SDKs disagree about them. It rejects a document type
//! declaration, so no XML entity is ever expanded or fetched.

use quick_xml::Reader;
use quick_xml::escape::resolve_predefined_entity;
use quick_xml::events::{BytesStart, Event};
use std::error::Error;
use std::fmt::Display;

const DEPTH_MAX: usize = 16;
pub const ELEMENTS_MAX: usize = 1024;

#[derive(Debug, Default)]
pub struct Element {
    /// The name of the element, without its prefix.
    pub name: String,
    /// The attribute `type`, without the prefix of its value.
    pub type_name: String,
    /// Whether the attribute `nil` says that the element has no value.
    pub is_nil: bool,
    pub text: String,
    pub children: Vec<Element>,
}

impl Element {
    /// Parses a document. Returns its root element, or the reason why the document is rejected.
    pub fn parse(xml: &[u8]) -> Result<Element, String> {
        read(xml).map_err(|error| {
            format!(
                "The XML of the request is invalid: {error:.200}.",
                error = error.to_string()
            )
        })
    }

    fn open(tag: &BytesStart<'_>) -> Result<Element, Box<dyn Error>> {
        let name = tag.local_name().into_inner().to_owned();
        let mut element = Element {
            name,
            ..Element::default()
        };
        // The check for repeated attributes is turned off, because it takes quadratic time.
        for attribute in tag.attributes().with_checks(false) {
            let attribute = attribute?;
            let value = &*attribute.value;
            match attribute.key.local_name().into_inner() {
                "type" => value
                    .rsplit(':')
                    .next()
                    .unwrap_or_default()
                    .clone_into(&mut element.type_name),
                "nil" => element.is_nil = value == "true",
                _ => {}
            }
        }
        Ok(element)
    }

    /// Returns the first child of this name that has a value.
    pub fn child(&self, name: &str) -> Option<&Element> {
        self.children
            .iter()
            .find(|child| child.name == name && !child.is_nil)
    }

    /// Returns the text of a child, unless it is empty.
    pub fn text_of(&self, name: &str) -> Option<&str> {
        self.child(name)
            .map(|child| &*child.text)
            .filter(|text| !text.is_empty())
    }
}

fn read(xml: &[u8]) -> Result<Element, Box<dyn Error>> {
    let mut reader = Reader::from_str(str::from_utf8(xml)?);
    reader.config_mut().expand_empty_elements = true;
    let (mut open, mut count) = (Vec::<Element>::new(), 0);
    loop {
        let text = match reader.read_event()? {
            Event::Start(_) if open.len() == DEPTH_MAX || count == ELEMENTS_MAX => {
                return Err(
                    format!("it may have {ELEMENTS_MAX} elements in {DEPTH_MAX} levels").into(),
                );
            }
            Event::Start(tag) => {
                count += 1;
                open.push(Element::open(&tag)?);
                continue;
            }
            Event::End(_) => {
                let element = open.pop().ok_or("an end tag has no start")?;
                match open.last_mut() {
                    Some(parent) => parent.children.push(element),
                    None => return Ok(element),
                }
                continue;
            }
            Event::Text(text) => text.xml10_content(),
            Event::CData(text) => text.xml10_content(),
            Event::GeneralRef(reference) => match reference.resolve_char_ref()? {
                Some(character) => character.to_string().into(),
                None => resolve_predefined_entity(&reference)
                    .ok_or("it uses an unknown entity")?
                    .into(),
            },
            Event::DocType(_) => return Err("a document type is not allowed".into()),
            Event::Eof => return Err("it ends before its root element does".into()),
            _ => continue,
        };
        if let Some(element) = open.last_mut() {
            element.text += &text;
        }
    }
}

/// Escapes text for an element or an attribute. A character that XML cannot hold is replaced.
pub fn escape(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        match character {
            '<' | '>' | '&' | '"' | '\r' => escaped += &format!("&#{};", u32::from(character)),
            '\t' | '\n' => escaped.push(character),
            '\0'..' ' | '\u{fffe}' | '\u{ffff}' => escaped.push(char::REPLACEMENT_CHARACTER),
            _ => escaped.push(character),
        }
    }
    escaped
}

/// Returns an element that contains only text.
pub fn leaf(name: &str, text: impl Display) -> String {
    format!("<{name}>{}</{name}>", escape(&text.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn prefixes_are_ignored() {
        let xml = br#"<?xml version="1.0"?><a:R xmlns:a="u"><a:V i:type="x:int">1<![CDATA[<]]>&amp;</a:V><N i:nil="true"/></a:R>"#;
        let root = Element::parse(xml).expect("valid");
        let value = root.child("V").expect("a child");
        assert_eq!(
            (&*root.name, &*value.type_name, &*value.text),
            ("R", "int", "1<&")
        );
        assert!(root.child("N").is_none());
    }

    #[test]
    fn entities_and_oversized_trees_are_refused() {
        for (xml, expected) in [
            ("<!DOCTYPE a [<!ENTITY b 'c'>]><a>&b;</a>", "document type"),
            ("<a>&b;</a>", "unknown entity"),
            ("<a><b></a>", "invalid"),
            ("", "ends before"),
            (&"<a>".repeat(DEPTH_MAX + 1), "levels"),
            (
                &format!("<a>{}</a>", "<b/>".repeat(ELEMENTS_MAX)),
                "elements",
            ),
        ] {
            let error = Element::parse(xml.as_bytes()).expect_err(xml);
            assert!(error.contains(expected), "{error}");
        }
    }

    proptest! {
        #[test]
        fn text_stays_text(text in "[<>&\"'/a;#\\]é \r\n\t\u{1}]{0,12}") {
            let element = Element::parse(leaf("a", &text).as_bytes()).expect("valid");
            prop_assert_eq!(element.text, text.replace('\u{1}', "\u{fffd}"));
            prop_assert!(element.children.is_empty());
        }

        #[test]
        fn no_document_causes_a_panic(xml in "(<a>|</a>|<b |type=|\"|'|/>|&|#x|;|<!|\\[|é){0,16}") {
            let _ = Element::parse(xml.as_bytes());
        }
    }
}

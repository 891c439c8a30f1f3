//! Writes the XML responses of the Query protocol.

use crate::error::{Api, Error};
use serde_json::{Value as Json, json};

/// Returns whether XML can carry the character. SQS allows no other characters in messages.
pub fn is_legal(character: char) -> bool {
    matches!(character, '\t' | '\n' | '\r' | ' '..='\u{fffd}' | '\u{10000}'..)
}

/// Writes the response to an operation. `result` is null for an operation without output.
pub fn response(api: Api, action: &str, result: &Json, request_id: &str) -> String {
    let metadata = json!({ "RequestId": request_id });
    let children = [
        (&*format!("{action}Result"), result),
        ("ResponseMetadata", &metadata),
    ];
    document(api, action, children)
}

pub fn error(api: Api, error: &Error, request_id: &str) -> String {
    let fault = if error.is_sender_fault() {
        "Sender"
    } else {
        "Receiver"
    };
    let error = json!({ "Type": fault, "Code": error.code(api), "Message": error.message });
    document(
        api,
        "Error",
        [("Error", &error), ("RequestId", &request_id.into())],
    )
}

fn document(api: Api, action: &str, children: [(&str, &Json); 2]) -> String {
    let namespace = match api {
        Api::Sqs => "http://queue.amazonaws.com/doc/2012-11-05/",
        Api::Sns => "http://sns.amazonaws.com/doc/2010-03-31/",
        Api::Sts => "https://sts.amazonaws.com/doc/2011-06-15/",
    };
    let out = format!("<?xml version=\"1.0\"?><{action}Response xmlns=\"{namespace}\">");
    let mut writer = Writer { api, action, out };
    for (name, value) in children {
        writer.member(name, value);
    }
    writer.out.extend(["</", action, "Response>"]);
    writer.out
}

/// A writer of XML elements. Their names need no escaping, because they come from the adapter and
/// never from a client: the keys of maps are written as text.
struct Writer<'a> {
    api: Api,
    action: &'a str,
    out: String,
}

impl Writer<'_> {
    fn member(&mut self, name: &str, value: &Json) {
        match (self.api, name, value) {
            (_, _, Json::Null) => {}
            (Api::Sqs, _, Json::Array(all)) => {
                let element = match name {
                    "Messages" => "Message",
                    "QueueUrls" | "queueUrls" => "QueueUrl",
                    "Failed" => "BatchResultErrorEntry",
                    _ => &format!("{}ResultEntry", self.action),
                };
                all.iter().for_each(|each| self.member(element, each));
            }
            (Api::Sqs, "Attributes", _) => self.entries(["Attribute", "Name", "Value"], value),
            (Api::Sqs, "MessageAttributes", _) => {
                self.entries(["MessageAttribute", "Name", "Value"], value)
            }
            (Api::Sqs, "Tags", _) => self.entries(["Tag", "Key", "Value"], value),
            _ => {
                self.out.extend(["<", name, ">"]);
                match value {
                    _ if name == "Attributes" => self.entries(["entry", "key", "value"], value),
                    Json::Object(all) => {
                        all.iter().for_each(|(name, each)| self.member(name, each))
                    }
                    Json::Array(all) => all.iter().for_each(|each| self.member("member", each)),
                    Json::String(text) => self.text(text),
                    scalar => self.text(&scalar.to_string()),
                }
                self.out.extend(["</", name, ">"]);
            }
        }
    }

    fn entries(&mut self, [entry, key_name, value_name]: [&str; 3], map: &Json) {
        for (key, value) in map.as_object().into_iter().flatten() {
            self.out.extend(["<", entry, ">"]);
            self.member(key_name, &key.as_str().into());
            self.member(value_name, value);
            self.out.extend(["</", entry, ">"]);
        }
    }

    fn text(&mut self, text: &str) {
        for character in text.chars() {
            match character {
                '&' => self.out.push_str("&amp;"),
                '<' => self.out.push_str("&lt;"),
                '>' => self.out.push_str("&gt;"),
                // A parser would turn a literal carriage return into a line feed.
                '\r' => self.out.push_str("&#xD;"),
                _ if is_legal(character) => self.out.push(character),
                _ => self.out.push(char::REPLACEMENT_CHARACTER),
            }
        }
    }
}

//! Edits the profiles file as text, preserving comments and formatting elsewhere.

use super::login::{Pem, Secret};
use super::{Profile, Profiles};
use anyhow::{Result, bail};
use serde::Deserialize;
use std::ops::Range;
use toml::{Spanned, Table, Value};

/// Returns `text` with a profile appended.
///
/// # Errors
/// Fails if the file's layout does not allow appending a table.
pub fn add(text: &str, name: &str, profile: &Profile) -> Result<String> {
    let mut expected = Profiles::parse(text)?;
    expected.profiles.insert(name.to_owned(), profile.clone());
    let mut edited = text.to_owned();
    if !text.is_empty() {
        edited.push_str(if text.ends_with('\n') { "\n" } else { "\n\n" });
    }
    edited.push_str(&written(name, profile));
    checked(edited, &expected)
}

/// Returns `text` with `name` as the default profile.
///
/// # Errors
/// Fails if the file's layout cannot be edited automatically.
pub fn set_default(text: &str, name: &str) -> Result<String> {
    let mut expected = Profiles::parse(text)?;
    expected.default = Some(name.to_owned());
    let mut edited = text.to_owned();
    match default_value(text)? {
        Some(place) => edited.replace_range(place, &quoted(name)),
        None => {
            let at = end_of_heading(text);
            edited.insert_str(at, &format!("default = {}\n\n", quoted(name)));
        }
    }
    checked(edited, &expected)
}

/// Returns `text` without the profile, the comment directly above it and any `default` that names
/// it.
///
/// # Errors
/// Fails if the file's layout cannot be edited automatically.
pub fn remove(text: &str, name: &str) -> Result<String> {
    let mut expected = Profiles::parse(text)?;
    expected.profiles.remove(name);
    let mut edited = String::with_capacity(text.len());
    for section in sections(text) {
        let header = section
            .lines()
            .find(|line| !line.trim_start().starts_with('#'));
        let is_removed = header.is_some_and(|line| is_of(line, name));
        edited.push_str(if is_removed {
            end_comment(section)
        } else {
            section
        });
    }
    if expected.default.as_deref() == Some(name) {
        expected.default = None;
        if let Some(place) = default_value(&edited)? {
            let start = edited[..place.start].rfind('\n').map_or(0, |end| end + 1);
            let end = edited[place.end..].find('\n');
            let end = end.map_or(edited.len(), |end| place.end + end + 1);
            edited.replace_range(start..end, "");
        }
    }
    checked(edited, &expected)
}

/// Verifies that the edit had the expected effect. TOML has many ways to write a table, and only
/// the usual one is supported.
fn checked(edited: String, expected: &Profiles) -> Result<String> {
    if Profiles::parse(&edited).is_ok_and(|profiles| profiles == *expected) {
        return Ok(edited);
    }
    bail!(
        "this command cannot edit the file's layout; edit it by hand, with a section \
         [profiles.NAME] for each profile"
    );
}

/// The byte range of the value of `default`.
fn default_value(text: &str) -> Result<Option<Range<usize>>> {
    #[derive(Deserialize)]
    struct Head {
        default: Option<Spanned<String>>,
    }
    let head: Head = toml::from_str(text)?;
    Ok(head.default.map(|value| value.span()))
}

/// The position after the file's header comment, which is a leading comment followed by a blank
/// line.
fn end_of_heading(text: &str) -> usize {
    let mut at = 0;
    for line in text.split_inclusive('\n') {
        at += line.len();
        match line.trim() {
            "" => return at,
            line if line.starts_with('#') => {}
            _ => return 0,
        }
    }
    0
}

/// Splits the file into the text before the first table and each table with the comment directly
/// above it.
fn sections(text: &str) -> Vec<&str> {
    let mut starts = vec![0];
    // The start of a comment block that may belong to the next table.
    let mut comment = None;
    let mut at = 0;
    for line in text.split_inclusive('\n') {
        if line.trim_start().starts_with('#') {
            comment.get_or_insert(at);
        } else {
            if header(line).is_some() {
                starts.push(comment.unwrap_or(at));
            }
            comment = None;
        }
        at += line.len();
    }
    starts.push(text.len());
    let ends = starts.windows(2);
    ends.map(|ends| &text[ends[0]..ends[1]]).collect()
}

/// The trailing comment of a section, if a blank line separates it from the section's content.
fn end_comment(section: &str) -> &str {
    let (mut at, mut start) = (section.len(), section.len());
    for line in section.split_inclusive('\n').rev() {
        if line.trim().is_empty() {
            start = at;
        } else if !line.trim_start().starts_with('#') {
            break;
        }
        at -= line.len();
    }
    &section[start..]
}

/// Parses a table header such as `[profiles.prod]` into nested empty tables.
fn header(line: &str) -> Option<Table> {
    let line = line.trim();
    line.starts_with('[').then(|| line.parse().ok()).flatten()
}

fn is_of(line: &str, name: &str) -> bool {
    let table = header(line);
    let profiles = table.as_ref().and_then(|table| table.get("profiles"));
    profiles.is_some_and(|profiles| profiles.get(name).is_some())
}

/// Quotes `text` as a TOML string.
fn quoted(text: &str) -> String {
    Value::String(text.to_owned()).to_string()
}

fn written(name: &str, profile: &Profile) -> String {
    let mut text = format!("[profiles.{name}]\n");
    if let Some(bootstrap) = &profile.bootstrap {
        text.push_str(&format!("bootstrap = {}\n", quoted(bootstrap)));
    }
    let mut inline = |name: &str, fields: Vec<(&str, Option<Value>)>| {
        let fields = fields.into_iter();
        let fields = fields.filter_map(|(key, value)| Some(format!("{key} = {}", value?)));
        let fields = fields.collect::<Vec<_>>().join(", ");
        text.push_str(&format!("{name} = {{ {fields} }}\n"));
    };
    let path = |path: &std::path::Path| Value::String(path.to_string_lossy().into_owned());
    let word = |word: &String| Value::String(word.clone());
    let secret = |secret: &Secret| Value::String(secret.0.clone());
    let yes = |yes: bool| yes.then_some(Value::Boolean(true));
    if let Some(tls) = &profile.tls {
        let pem = |pem: &Pem| Value::String(pem.as_written().to_owned());
        let fields = vec![
            ("authorities", tls.authorities.as_ref().map(pem)),
            ("certificate", tls.certificate.as_ref().map(pem)),
            ("key", tls.key.as_ref().map(pem)),
            ("any_host", yes(tls.any_host)),
        ];
        inline("tls", fields);
    }
    if let Some(sasl) = &profile.sasl {
        let fields = vec![
            (
                "mechanism",
                Some(Value::String(sasl.mechanism.name().to_owned())),
            ),
            ("user", sasl.user.as_ref().map(word)),
            ("password", sasl.password.as_ref().map(secret)),
            ("password_file", sasl.password_file.as_deref().map(path)),
            ("delegation_token", yes(sasl.delegation_token)),
            ("token_file", sasl.token_file.as_deref().map(path)),
            ("token_command", sasl.token_command.as_ref().map(word)),
            ("token_url", sasl.token_url.as_ref().map(word)),
            ("client", sasl.client.as_ref().map(word)),
            ("secret", sasl.secret.as_ref().map(secret)),
            ("secret_file", sasl.secret_file.as_deref().map(path)),
            ("scope", sasl.scope.as_ref().map(word)),
            (
                "token_authorities",
                sasl.token_authorities.as_deref().map(path),
            ),
        ];
        inline("sasl", fields);
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::profile::login::{Mechanism, SaslProfile, Tls};

    const TEXT: &str = "\
# Clusters of the shop.

default = \"local\" # at home

# On this machine.
[profiles.local]
bootstrap = \"127.0.0.1:9092\"

# Ask before you write!
[profiles.prod]
bootstrap = \"a:9093,b:9093\" # two of five
[profiles.prod.sasl]
mechanism = \"PLAIN\"
user = \"ann\"
password = \"secret\"

# The end.
";

    fn profile(bootstrap: &str) -> Profile {
        Profile {
            bootstrap: Some(bootstrap.to_owned()),
            ..Profile::default()
        }
    }

    #[test]
    fn what_is_beside_a_change_stays() {
        let added = add(TEXT, "new", &profile("c:1")).unwrap();
        let expected = format!("{TEXT}\n[profiles.new]\nbootstrap = \"c:1\"\n");
        assert_eq!(added, expected);
        assert_eq!(remove(&added, "new").unwrap().trim_end(), TEXT.trim_end());

        let used = set_default(TEXT, "prod").unwrap();
        assert_eq!(
            used,
            TEXT.replace("default = \"local\"", "default = \"prod\"")
        );

        let without = remove(TEXT, "local").unwrap();
        assert!(
            !without.contains("default") && !without.contains("On this machine"),
            "{without}"
        );
        assert!(without.contains("# Clusters of the shop.") && without.contains("# Ask before"));
        let without = remove(TEXT, "prod").unwrap();
        assert!(
            !without.contains("secret") && !without.contains("# Ask before"),
            "{without}"
        );
        assert!(
            without.contains("# at home") && without.ends_with("# The end.\n"),
            "{without}"
        );
    }

    #[test]
    fn a_default_comes_behind_the_heading() {
        let used = set_default("# Mine\n\n[profiles.a]\n", "a").unwrap();
        assert_eq!(used, "# Mine\n\ndefault = \"a\"\n\n[profiles.a]\n");
        let used = set_default("# First\n[profiles.a]\n", "a").unwrap();
        assert_eq!(used, "default = \"a\"\n\n# First\n[profiles.a]\n");
    }

    #[test]
    fn all_that_a_profile_says_is_written_and_read_back() {
        let whole = Profile {
            tls: Some(Tls {
                authorities: Some(Pem::new("/a b/\"ca\".pem")),
                certificate: Some(Pem::new("-----BEGIN\nx\n")),
                key: Some(Pem::new("/k.pem")),
                any_host: true,
            }),
            sasl: Some(SaslProfile {
                user: Some("ann\\n".to_owned()),
                password_file: Some("/p".into()),
                delegation_token: true,
                token_url: Some("https://id".to_owned()),
                secret: Some(Secret("s\"".to_owned())),
                ..SaslProfile::new(Mechanism::Scram512)
            }),
            ..profile("c:1")
        };
        let added = add("", "x", &whole).unwrap();
        assert_eq!(Profiles::parse(&added).unwrap().profiles["x"], whole);
    }

    #[test]
    fn a_file_that_is_written_otherwise_is_left_alone() {
        for text in [
            "profiles = { a = { bootstrap = \"x:1\" } }",
            "profiles.a.bootstrap = \"x:1\"",
            "[profiles]\na = { bootstrap = \"x:1\" }",
        ] {
            let said = remove(text, "a").unwrap_err().to_string();
            assert!(said.contains("edit it by hand"), "{text}: {said}");
        }
        add(
            "profiles = { a = { bootstrap = \"x:1\" } }",
            "b",
            &profile("c:1"),
        )
        .unwrap_err();
        // A table can be defined in two ways.
        add(
            "[profiles]\na = { bootstrap = \"x:1\" }",
            "b",
            &profile("c:1"),
        )
        .unwrap();
    }
}

//! Edits the profiles file as text, preserving comments and formatting elsewhere.

use super::auth::{Pem, Secret};
use super::{Profile, Profiles};
use anyhow::{Result, bail};
use toml::Value;
use toml_edit::{Decor, DocumentMut, Item, RawString, Table};

/// Returns `text` with a profile appended.
///
/// # Errors
/// Fails if `profiles` is an inline table, which no section can extend.
pub fn add(text: &str, name: &str, profile: &Profile) -> Result<String> {
    let separator = match text.chars().last() {
        None => "",
        Some('\n') => "\n",
        Some(_) => "\n\n",
    };
    let edited = format!("{text}{separator}{}", to_toml(name, profile));
    if Profiles::parse(&edited).is_err() {
        bail!("cannot add a section [profiles.{name}] to this file; edit it by hand");
    }
    Ok(edited)
}

/// Returns `text` with `name` as the default profile.
///
/// # Errors
/// Fails if `text` is not valid TOML.
pub fn set_default(text: &str, name: &str) -> Result<String> {
    let mut document: DocumentMut = text.parse()?;
    if let Some(value) = document.get_mut("default").and_then(Item::as_value_mut) {
        let decor = value.decor().clone();
        *value = name.into();
        *value.decor_mut() = decor;
        return Ok(with_line_endings_of(text, document.to_string()));
    }
    let is_comment = |line: &&str| line.trim().is_empty() || line.trim().starts_with('#');
    let comments: String = text.split_inclusive('\n').take_while(is_comment).collect();
    let (heading, rest) = text.split_at(detached(&comments).len());
    let edited = format!("{heading}default = {}\n\n{rest}", quoted(name));
    Ok(with_line_endings_of(text, edited))
}

/// Returns `text` without the profile and the comment directly above it. If the profile was the
/// default, there is no default afterwards.
///
/// # Errors
/// Fails if `text` is not valid TOML.
pub fn remove(text: &str, name: &str) -> Result<String> {
    let mut document: DocumentMut = text.parse()?;
    let mut heading = String::new();
    if document.get("default").and_then(Item::as_str) == Some(name)
        && let Some((key, _)) = document.remove_entry("default")
    {
        heading = prefix(key.leaf_decor()).to_owned();
    }
    if let Some(profiles) = document
        .get_mut("profiles")
        .and_then(Item::as_table_like_mut)
        && let Some(Item::Table(removed)) = profiles.remove(name)
    {
        // A comment that a blank line separates from the profile is about something else.
        let kept = detached(prefix(removed.decor()));
        let tables = profiles
            .iter_mut()
            .filter_map(|(_, item)| item.as_table_mut());
        let later = tables.filter(|table| table.position() > removed.position());
        match later.min_by_key(|table| table.position()) {
            _ if kept.trim().is_empty() => {}
            Some(next) => prepend(kept, next),
            None => {
                let trailing = document.trailing().as_str().unwrap_or_default();
                document.set_trailing(format!("{kept}{trailing}"));
            }
        }
    }
    Ok(with_line_endings_of(text, format!("{heading}{document}")))
}

/// The comments and blank lines before a key or a table.
fn prefix(decor: &Decor) -> &str {
    decor
        .prefix()
        .and_then(RawString::as_str)
        .unwrap_or_default()
}

fn prepend(comments: &str, table: &mut Table) {
    let joined = format!("{comments}{}", prefix(table.decor()).trim_start());
    table.decor_mut().set_prefix(joined);
}

/// The lines of `comments` up to the last blank one.
fn detached(comments: &str) -> &str {
    let lines = comments.split_inclusive('\n').rev();
    let attached = lines.take_while(|line| !line.trim().is_empty());
    &comments[..comments.len() - attached.map(str::len).sum::<usize>()]
}

/// `toml_edit` writes LF only.
fn with_line_endings_of(original: &str, edited: String) -> String {
    match original.contains("\r\n") {
        true => edited.replace("\r\n", "\n").replace('\n', "\r\n"),
        false => edited,
    }
}

/// Quotes `text` as a TOML string.
fn quoted(text: &str) -> String {
    Value::String(text.to_owned()).to_string()
}

fn to_toml(name: &str, profile: &Profile) -> String {
    let mut text = format!("[profiles.{name}]\n");
    if let Some(bootstrap) = &profile.bootstrap {
        text.push_str(&format!("bootstrap = {}\n", quoted(bootstrap)));
    }
    if let Some(url) = &profile.management_url {
        text.push_str(&format!("management_url = {}\n", quoted(url.as_written())));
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
    let pem = |pem: &Pem| Value::String(pem.as_written().to_owned());
    if let Some(tls) = &profile.tls {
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
    if let Some(registry) = &profile.registry {
        let fields = vec![
            ("url", Some(registry.url.as_written().into())),
            ("user", registry.user.as_ref().map(word)),
            ("password", registry.password.as_ref().map(secret)),
            ("password_file", registry.password_file.as_deref().map(path)),
            ("authorities", registry.authorities.as_ref().map(pem)),
        ];
        inline("registry", fields);
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::profile::auth::{Mechanism, SaslProfile, Tls};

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
    fn edits_preserve_the_surrounding_text() {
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
    fn detached_comments_and_line_endings_survive_a_removal() {
        let text = "# Mine\r\n\r\n# First\r\n[profiles.a]\r\n\r\n[profiles.b]\r\n";
        assert_eq!(remove(text, "a").unwrap(), "# Mine\r\n\r\n[profiles.b]\r\n");
        assert_eq!(
            remove("# Mine\n\n[profiles.a]\n", "a").unwrap(),
            "# Mine\n\n"
        );
    }

    #[test]
    fn the_default_is_inserted_after_the_header_comment() {
        let used = set_default("# Mine\n\n[profiles.a]\n", "a").unwrap();
        assert_eq!(used, "# Mine\n\ndefault = \"a\"\n\n[profiles.a]\n");
        let used = set_default("# First\n[profiles.a]\n", "a").unwrap();
        assert_eq!(used, "default = \"a\"\n\n# First\n[profiles.a]\n");
    }

    #[test]
    fn every_profile_field_round_trips() {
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
            registry: toml::from_str(
                "url = 'http://a:b@c'\nuser = 'u'\npassword = 'p'\npassword_file = '/p'\n\
                 authorities = '/ca.pem'",
            )
            .map(Some)
            .unwrap(),
            management_url: Some("http://c:15672".to_owned().into()),
            ..profile("c:1")
        };
        let added = add("", "x", &whole).unwrap();
        assert_eq!(Profiles::parse(&added).unwrap().profiles["x"], whole);
    }

    #[test]
    fn inline_tables_and_dotted_keys_are_edited_too() {
        for text in [
            "profiles = { a = { bootstrap = \"x:1\" } }",
            "profiles.a.bootstrap = \"x:1\"",
            "[profiles]\na = { bootstrap = \"x:1\" }",
        ] {
            let without = remove(text, "a").unwrap();
            assert!(Profiles::parse(&without).unwrap().profiles.is_empty());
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

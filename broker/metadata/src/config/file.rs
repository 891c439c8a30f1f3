//! The broker's configuration file: TOML with Kafka's setting names, or a Kafka properties file.

use super::table::Kind;
use super::{ConfigError, display_value, find_setting, kafka};
use std::collections::HashMap;
use std::fmt;
use std::path::Path;
use tidelog_values::text::invisible;
use tidelog_values::text::properties::{self, Property};
use toml::de::{DeTable, DeValue};

/// One setting in a file.
#[derive(PartialEq, Eq)]
pub struct FileEntry {
    pub name: String,
    pub value: String,
    /// The line number, starting at 1.
    pub line: usize,
}

/// Hides the value if it is a secret.
impl fmt::Debug for FileEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let FileEntry { name, value, line } = self;
        write!(
            f,
            "{name} = {:?} in line {line}",
            display_value(name, value)
        )
    }
}

impl From<Property> for FileEntry {
    fn from(Property { name, value, line }: Property) -> FileEntry {
        FileEntry { name, value, line }
    }
}

/// The parsed contents of a configuration file.
#[derive(Debug, PartialEq, Eq)]
pub enum Contents {
    /// Settings in TOML, not yet validated.
    Toml(Vec<FileEntry>),
    /// A Kafka properties file, such as `server.properties`.
    KafkaProperties(Vec<kafka::Line>),
}

/// Reads and parses a configuration file.
///
/// # Errors
/// Fails if the file cannot be read or is in neither format.
pub fn read(path: &Path) -> Result<Contents, ConfigError> {
    let file_error = |reason: String| ConfigError::File {
        path: path.display().to_string(),
        reason,
    };
    let bytes = std::fs::read(path).map_err(|e| file_error(e.to_string()))?;
    let has_properties_extension = path.extension().is_some_and(|e| e == "properties");
    detect_and_parse(&bytes, has_properties_extension).map_err(file_error)
}

/// Detects the format and parses the file. Valid TOML is read as TOML, unless the file has the
/// `.properties` extension and no quotes, because a file with only numbers is valid in both
/// formats. Other text is read as Kafka properties if the file has that extension, or if it has no
/// quotes and contains a Kafka-only setting.
fn detect_and_parse(bytes: &[u8], has_properties_extension: bool) -> Result<Contents, String> {
    let text = tidelog_values::text::decode_or_latin1(bytes).map_err(|error| error.to_string())?;
    // TOML does not allow Latin-1.
    let as_toml = tidelog_values::text::decode(bytes).map_err(|error| error.to_string());
    let as_toml =
        as_toml.and_then(|text| parse(&text).or_else(|_| parse(&quote_longer_names(&text))));
    let as_properties: Result<Vec<FileEntry>, String> =
        properties::parse(&text).map(|all| all.into_iter().map(FileEntry::from).collect());
    let is_bare = as_properties
        .as_deref()
        .is_ok_and(|all| !all.iter().any(is_quoted));
    let is_properties = match as_toml {
        Ok(_) => has_properties_extension && is_bare,
        Err(_) if has_properties_extension => true,
        Err(_) => {
            is_bare
                && as_properties
                    .as_deref()
                    .is_ok_and(kafka::has_kafka_only_setting)
        }
    };
    if is_properties {
        as_properties.map(|all| Contents::KafkaProperties(kafka::translate(all)))
    } else {
        as_toml.map(Contents::Toml)
    }
}

/// Whether a line, parsed as a property, has TOML quotes or brackets.
fn is_quoted(entries: &FileEntry) -> bool {
    let begins = |text: &str, signs: &[char]| text.trim_start().starts_with(signs);
    begins(&entries.name, &['[', '"', '\''])
        || begins(entries.value.trim_start_matches('['), &['"', '\''])
}

/// Quotes each name that continues another setting's, such as `max.connections.per.ip`. TOML would
/// otherwise take `max.connections` for a table, and refuse a file that sets both.
fn quote_longer_names(text: &str) -> String {
    let is_setting = |name: &str| find_setting(name).is_some();
    let quote = |line: &str| {
        let name = line.split('=').next().unwrap_or_default().trim();
        let mut dots = name.match_indices('.');
        match is_setting(name) && dots.any(|(at, _)| is_setting(&name[..at])) {
            true => line.replacen(name, &format!("\"{name}\""), 1),
            false => line.to_owned(),
        }
    };
    text.split_inclusive('\n').map(quote).collect()
}

fn parse(text: &str) -> Result<Vec<FileEntry>, String> {
    let table: toml::Table = text
        .parse()
        .map_err(|error| describe_syntax_error(text, &error))?;
    let mut lines = HashMap::new();
    if let Ok(spanned) = DeTable::parse(text) {
        record_lines("", spanned.get_ref(), text.as_bytes(), &mut lines);
    }
    let mut entries = Vec::new();
    flatten("", &toml::Value::Table(table), &mut |name, value| {
        let line = lines.get(&name).copied().unwrap_or(1);
        entries.push(FileEntry { name, value, line });
    });
    Ok(entries)
}

/// Describes a TOML syntax error with its line, its setting, and the remedy for the common case of
/// missing quotes.
fn describe_syntax_error(text: &str, error: &toml::de::Error) -> String {
    let at = error.span().map_or(0, |span| span.start);
    let number = line_at(text.as_bytes(), at);
    if let Some(cause) = invisible::cause(text, error.span()) {
        return format!("line {number}: {cause}");
    }
    let line = text.lines().nth(number - 1).unwrap_or_default();
    let Some((name, value)) = line.split_once('=') else {
        return format!("line {number}: {}", error.message());
    };
    let name = name.trim();
    let value = value.split(" #").next().unwrap_or_default().trim();
    let is_bare = value.starts_with(|c: char| c.is_alphanumeric() || "/.:*-".contains(c))
        && format!("value = {value}").parse::<toml::Table>().is_err();
    if is_bare {
        // The value of an unknown name may be a secret whose name is misspelled or inside a table.
        let is_public = find_setting(name).is_some_and(|(_, setting)| setting.kind != Kind::Secret);
        let quoted = toml::Value::from(if is_public { value } else { "…" });
        format!("line {number}: text values must be quoted: {name} = {quoted}")
    } else {
        format!("line {number}: {name}: {}", error.message())
    }
}

/// The line number of byte `at`, starting at 1.
fn line_at(text: &[u8], at: usize) -> usize {
    let before = &text[..at.min(text.len())];
    1 + before.iter().filter(|byte| **byte == b'\n').count()
}

/// Dotted names are nested tables in TOML.
fn join(prefix: &str, key: &str) -> String {
    if prefix.is_empty() {
        key.to_owned()
    } else {
        format!("{prefix}.{key}")
    }
}

fn record_lines(prefix: &str, table: &DeTable, text: &[u8], lines: &mut HashMap<String, usize>) {
    for (key, value) in table {
        let name = join(prefix, key.get_ref());
        match value.get_ref() {
            DeValue::Table(inner) => record_lines(&name, inner, text, lines),
            _ => drop(lines.insert(name, line_at(text, key.span().start))),
        }
    }
}

/// Flattens nested tables back into dotted names.
fn flatten(prefix: &str, value: &toml::Value, put: &mut impl FnMut(String, String)) {
    let text = match value {
        toml::Value::Table(table) => {
            for (key, inner) in table {
                flatten(&join(prefix, key), inner, put);
            }
            return;
        }
        toml::Value::String(text) => text.clone(),
        toml::Value::Array(items) => {
            let word = |i: &toml::Value| i.as_str().map_or_else(|| i.to_string(), str::to_owned);
            items.iter().map(word).collect::<Vec<_>>().join(",")
        }
        other => other.to_string(),
    };
    put(prefix.to_owned(), text);
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn contents(name: &str, bytes: &[u8]) -> Result<Contents, String> {
        let dir = tempfile::tempdir().expect("temporary directory");
        let path = dir.path().join(name);
        std::fs::write(&path, bytes).expect("write");
        let shown = format!("{}: ", path.display());
        read(&path).map_err(|e| e.to_string().replace(&shown, ""))
    }

    fn read_bytes(name: &str, bytes: &[u8]) -> Result<Vec<FileEntry>, String> {
        match contents(name, bytes)? {
            Contents::Toml(entries) => Ok(entries),
            Contents::KafkaProperties(lines) => Err(format!("Kafka properties: {lines:?}")),
        }
    }

    fn entry(name: &str, value: &str, line: usize) -> FileEntry {
        FileEntry {
            name: name.to_owned(),
            value: value.to_owned(),
            line,
        }
    }

    #[test]
    fn line_numbers_survive_crlf_and_byte_order_marks() {
        let text = "# ü\nbroker.id = 1\n\n[log.retention]\nms = '7d'\nlist = [\n'a',\n 2]\n";
        let expected = [
            entry("broker.id", "1", 2),
            entry("log.retention.list", "a,2", 6),
            entry("log.retention.ms", "7d", 5),
        ];
        let dos = text.replace('\n', "\r\n");
        let marked = format!("\u{feff}{dos}");
        for text in [text, &dos, &marked] {
            let read = read_bytes("broker.toml", text.as_bytes());
            assert_eq!(read.as_deref(), Ok(&expected[..]), "{text:?}");
        }
    }

    #[test]
    fn a_name_may_continue_that_of_another_setting() {
        let text = "max.connections.per.ip = 1\nmax.connections = 2\n\
                    remote.storage.credentials = 'file'\n remote.storage.credentials.file='/a=b'\n";
        let mut read = read_bytes("broker.toml", text.as_bytes()).expect("valid");
        read.sort_by_key(|entry| entry.line);
        let expected = [
            entry("max.connections.per.ip", "1", 1),
            entry("max.connections", "2", 2),
            entry("remote.storage.credentials", "file", 3),
            entry("remote.storage.credentials.file", "/a=b", 4),
        ];
        assert_eq!(read, expected);
    }

    #[test]
    fn syntax_errors_report_line_setting_and_remedy() {
        for (text, expected) in [
            (
                "broker.id = 1\r\nlisteners = 0.0.0.0:9092 # all\r\n",
                "line 2: text values must be quoted: listeners = \"0.0.0.0:9092\"",
            ),
            (
                "data.dir = /var/lib/tidelog",
                "line 1: text values must be quoted: data.dir = \"/var/lib/tidelog\"",
            ),
            (
                "http.password = secret",
                "line 1: text values must be quoted: http.password = \"…\"",
            ),
            (
                "peer.ssl.key.password = secret",
                "line 1: text values must be quoted: peer.ssl.key.password = \"…\"",
            ),
            (
                "[http]\npassword = secret",
                "line 2: text values must be quoted: password = \"…\"",
            ),
            ("a = 1\nb = 2\na = 3\n", "line 3: a: duplicate key"),
            ("a = 1\nb\n", "line 2: "),
            ("a = \n", "line 1: a: "),
            ("a = \"b\n", "line 1: a: "),
        ] {
            let message = read_bytes("broker.toml", text.as_bytes()).expect_err(text);
            assert!(message.starts_with(expected), "{text:?}: {message}");
        }
    }

    #[test]
    fn utf16_is_decoded_and_other_encodings_are_named() {
        let utf16 = |text: &str, mark: &[u16]| -> Vec<u8> {
            let units = mark.iter().copied().chain(text.encode_utf16());
            units.flat_map(u16::to_le_bytes).collect()
        };
        let text = "broker.id = 1\n";
        let read = read_bytes("broker.toml", &utf16(text, &[0xfeff]));
        assert_eq!(read, Ok(vec![entry("broker.id", "1", 1)]));
        for (bytes, cause) in [
            (utf16(text, &[]), "UTF-16 without a byte order mark"),
            (b"# a\rbroker.id = 1\r".to_vec(), "carriage return"),
        ] {
            let message = read_bytes("broker.toml", &bytes).expect_err(cause);
            assert!(message.contains(cause), "{message}");
        }
        let message = read_bytes("broker.toml", b"a = 1\n# f\xfcr\n").expect_err("Latin-1");
        assert_eq!(message, "line 2 is not UTF-8: save the file as UTF-8");
    }

    #[test]
    fn the_format_is_detected_from_the_contents() {
        let whole = "process.roles=broker,controller\nnode.id=1\nlisteners=PLAINTEXT://:9092\n";
        let numbers = "node.id=1\nnum.partitions=3\n";
        let jaas =
            "node.id=1\nsasl.jaas.config=Login required \\\n user=\"a\" \\\n password=\"b\";\n";
        for (name, text, is_properties) in [
            ("broker.toml", whole, true),
            (
                "server",
                &format!("\u{feff}{}", whole.replace('\n', "\r\n")),
                true,
            ),
            ("server", jaas, true),
            (
                "server.properties",
                "num.partitions=1\nlisteners=PLAINTEXT://:9092\n",
                true,
            ),
            ("server.properties", numbers, true),
            (
                "server.properties",
                "node.id=1\nbroker.rack=\"a\"\nlog.dirs=/a\n",
                true,
            ),
            ("broker.toml", numbers, false),
            (
                "broker.properties",
                "broker.id = 1\ndata.dir = \"/a\"\n",
                false,
            ),
            ("broker.properties", "[log.retention]\nms = 1\n", false),
        ] {
            let detected = contents(name, text.as_bytes()).expect(text);
            assert_eq!(
                matches!(detected, Contents::KafkaProperties(_)),
                is_properties,
                "{name}: {text}"
            );
        }
        // Syntax errors in a TOML file that also uses some Kafka-only names.
        for text in [
            "node.id = 1\nlisteners = '0.0.0.0:9092'\ndata.dir = /var\n",
            "broker.id = 1\nlisteners = 0.0.0.0:9092\n",
            "node.id = 1\n[log]\ndirs = /var\n",
        ] {
            let message = contents("broker.toml", text.as_bytes()).expect_err(text);
            assert!(message.contains("text values must be quoted"), "{message}");
        }
    }

    #[test]
    fn latin1_is_accepted_in_a_properties_file() {
        let text = b"# f\xfcr alle\nnode.id=1\nlog.dirs=/d\xe4ten\n";
        let Ok(Contents::KafkaProperties(lines)) = contents("server", text) else {
            panic!("not detected as Kafka properties");
        };
        assert_eq!(lines[1].translation.to_string(), "data.dir = /däten");
        let utf8 = contents("server", "node.id=1\nlog.dirs=/däten\n".as_bytes());
        let Ok(Contents::KafkaProperties(lines)) = utf8 else {
            panic!("not detected as Kafka properties");
        };
        assert_eq!(lines[1].translation.to_string(), "data.dir = /däten");
    }

    proptest! {
        #[test]
        fn any_contents_are_parsed_or_rejected(
            bytes in proptest::collection::vec(any::<u8>(), 0..40),
            text in "([a-c.]{0,4}[ =\"'#\n\r\\[\\]{},ü0-9x/]{0,4}){0,8}",
        ) {
            for (bytes, has_properties_extension) in [(&bytes[..], true), (text.as_bytes(), false)] {
                let lines = 1 + bytes.iter().filter(|b| b"\r\n".contains(b)).count();
                let numbers: Vec<usize> = match detect_and_parse(bytes, has_properties_extension) {
                    Ok(Contents::Toml(all)) => all.iter().map(|g| g.line).collect(),
                    Ok(Contents::KafkaProperties(all)) => all.iter().map(|l| l.number).collect(),
                    Err(_) => Vec::new(),
                };
                prop_assert!(numbers.iter().all(|line| (1..=lines).contains(line)));
            }
        }

        /// A quoted string is read back unchanged.
        #[test]
        fn quoted_text_is_preserved(value in "\\PC{0,20}", before in 0_usize..5) {
            let table = toml::Table::from_iter([("data.dir".to_owned(), value.clone().into())]);
            let text = format!("{}{table}", "# a line\n".repeat(before));
            prop_assert_eq!(parse(&text), Ok(vec![entry("data.dir", &value, before + 1)]));
        }
    }
}

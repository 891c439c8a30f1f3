//! The names of types.

/// A full name, such as `com.example.Order`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Name(String);

impl Name {
    /// `namespace` applies unless `name` has a dot. The empty namespace is the null namespace.
    pub fn new(name: &str, namespace: &str) -> Name {
        match name.rsplit_once('.').unwrap_or((namespace, name)) {
            ("", simple) => Name(simple.to_owned()),
            (namespace, simple) => Name(format!("{namespace}.{simple}")),
        }
    }

    pub fn full(&self) -> &str {
        &self.0
    }

    pub fn simple(&self) -> &str {
        simple(&self.0)
    }

    pub fn namespace(&self) -> &str {
        self.0.rsplit_once('.').map_or("", |(space, _)| space)
    }

    /// The shortest spelling within `namespace`.
    pub fn relative_to(&self, namespace: &str) -> &str {
        const KEYWORDS: [&str; 14] = [
            "null", "boolean", "int", "long", "float", "double", "bytes", "string", "record",
            "enum", "array", "map", "union", "fixed",
        ];
        if self.namespace() == namespace && !KEYWORDS.contains(&self.simple()) {
            self.simple()
        } else {
            self.full()
        }
    }
}

/// The last part of a name.
pub fn simple(name: &str) -> &str {
    name.rsplit_once('.').map_or(name, |(_, simple)| simple)
}

/// Whether a field, a symbol or a part of a full name is valid. Like Avro-Java, and unlike the
/// specification, this allows the letters and digits of all scripts.
pub fn is_identifier(text: &str) -> bool {
    text.starts_with(|c: char| c.is_alphabetic() || c == '_')
        && text.chars().all(|c| c.is_alphanumeric() || c == '_')
}

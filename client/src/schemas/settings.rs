//! The configuration and the mode of a registry or a subject.

use super::error::{Error, Result, codes};
use super::registry::{Registry, flag, segment};
use super::transport::Method;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use std::fmt;
use std::str::FromStr;

/// Defines an enum whose values have names in the API.
macro_rules! named_enum {
    ($(#[$doc:meta])* $name:ident, $what:literal {
        $($(#[$variant_doc:meta])* $variant:ident = $text:literal,)*
    }) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
        #[non_exhaustive]
        pub enum $name {
            $($(#[$variant_doc])* #[serde(rename = $text)] $variant,)*
        }

        impl $name {
            /// All values.
            pub const ALL: &[$name] = &[$($name::$variant),*];

            /// The name in the registry's API.
            pub fn as_str(self) -> &'static str {
                match self {
                    $($name::$variant => $text,)*
                }
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(self.as_str())
            }
        }

        /// Accepts the API's names in any case, and hyphens for underscores.
        impl FromStr for $name {
            type Err = Error;

            fn from_str(text: &str) -> Result<$name> {
                match &*text.replace('-', "_").to_ascii_uppercase() {
                    $($text => Ok($name::$variant),)*
                    _ => Err(Error::Config(format!(
                        "unknown {} {text:?}: use one of {}",
                        $what,
                        [$($text),*].join(", ")
                    ))),
                }
            }
        }
    };
}

named_enum! {
    /// The versions with which a new version must be compatible.
    Compatibility, "compatibility level" {
        /// Nothing is checked.
        None = "NONE",
        /// The new schema reads the records of the latest version.
        Backward = "BACKWARD",
        /// The new schema reads the records of all versions.
        BackwardTransitive = "BACKWARD_TRANSITIVE",
        /// The latest version reads the records of the new schema.
        Forward = "FORWARD",
        /// All versions read the records of the new schema.
        ForwardTransitive = "FORWARD_TRANSITIVE",
        /// Both backward and forward.
        Full = "FULL",
        /// Both backward and forward, with all versions.
        FullTransitive = "FULL_TRANSITIVE",
    }
}

named_enum! {
    /// The writes that a registry or a subject accepts.
    Mode, "mode" {
        /// The registry assigns ids and checks compatibility.
        ReadWrite = "READWRITE",
        /// Schemas and configurations cannot change.
        ReadOnly = "READONLY",
        /// Read-only, whatever the modes of the subjects.
        ReadOnlyOverride = "READONLY_OVERRIDE",
        /// Schemas are registered with given ids and versions, without checks.
        Import = "IMPORT",
        /// Confluent's registry forwards writes to another one.
        Forward = "FORWARD",
    }
}

/// The configuration of a registry or a subject. Unset fields are left unchanged by
/// [`Registry::set_config`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Config {
    /// The compatibility level.
    #[serde(
        rename(deserialize = "compatibilityLevel"),
        skip_serializing_if = "Option::is_none"
    )]
    pub compatibility: Option<Compatibility>,
    /// Whether schemas are normalized when they are registered or looked up.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub normalize: Option<bool>,
    /// The other fields, by their names in the API.
    #[serde(flatten)]
    pub other: Map<String, Value>,
}

#[derive(Deserialize)]
struct ModeBody {
    mode: Mode,
}

/// The path of a subject's setting, or of the global one.
fn path(setting: &str, subject: Option<&str>) -> Result<String> {
    Ok(match subject {
        Some(subject) => format!("/{setting}/{}", segment(subject)?),
        None => format!("/{setting}"),
    })
}

/// Old registries report an unset setting as an unknown subject.
fn optional<T>(result: Result<T>, unset_code: u32) -> Result<Option<T>> {
    match result {
        Err(error) if error.code() == Some(unset_code) || error.is_not_found() => Ok(None),
        result => result.map(Some),
    }
}

impl Registry {
    /// The configuration that is set for a subject, or the global one for `None`.
    ///
    /// # Cancel safety
    /// This method is cancel safe. It changes nothing in the registry.
    pub async fn config(&self, subject: Option<&str>) -> Result<Option<Config>> {
        let config = self.get(path("config", subject)?).await;
        optional(config, codes::CONFIG_NOT_FOUND)
    }

    /// Changes the configuration of a subject, or the global one for `None`.
    ///
    /// # Cancel safety
    /// If the call is cancelled, the change may still take effect in the registry.
    pub async fn set_config(&self, subject: Option<&str>, config: &Config) -> Result<()> {
        let set = self.call(Method::Put, path("config", subject)?, Some(json!(config)));
        set.await.map(|_: IgnoredAny| ())
    }

    /// Makes a subject use the global configuration, or resets that for `None`.
    ///
    /// # Cancel safety
    /// If the call is cancelled, the change may still take effect in the registry.
    pub async fn delete_config(&self, subject: Option<&str>) -> Result<()> {
        let deleted = self.call(Method::Delete, path("config", subject)?, None);
        optional::<IgnoredAny>(deleted.await, codes::CONFIG_NOT_FOUND).map(drop)
    }

    /// The mode that is set for a subject, or the global one for `None`.
    ///
    /// # Cancel safety
    /// This method is cancel safe. It changes nothing in the registry.
    pub async fn mode(&self, subject: Option<&str>) -> Result<Option<Mode>> {
        let body = self.get::<ModeBody>(path("mode", subject)?).await;
        optional(body.map(|body| body.mode), codes::MODE_NOT_FOUND)
    }

    /// Sets the mode of a subject, or the global one for `None`. [`Mode::Import`] needs `force`
    /// where schemas exist.
    ///
    /// # Cancel safety
    /// If the call is cancelled, the change may still take effect in the registry.
    pub async fn set_mode(&self, subject: Option<&str>, mode: Mode, force: bool) -> Result<()> {
        let path = path("mode", subject)? + &flag("force", force);
        let set = self.call(Method::Put, path, Some(json!({"mode": mode})));
        set.await.map(|_: IgnoredAny| ())
    }

    /// Makes a subject use the global mode.
    ///
    /// # Cancel safety
    /// If the call is cancelled, the change may still take effect in the registry.
    pub async fn delete_mode(&self, subject: &str) -> Result<()> {
        let deleted = self.call(Method::Delete, path("mode", Some(subject))?, None);
        optional::<IgnoredAny>(deleted.await, codes::MODE_NOT_FOUND).map(drop)
    }
}

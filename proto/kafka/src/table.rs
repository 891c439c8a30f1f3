//! The macros that generate messages from their tables.

/// Generates structs, each from a table of its fields in Kafka's order:
///
/// ```text
/// name: type = default, versions, null versions, tag number;
/// ```
///
/// Versions use Kafka's notation (`3+`, `0-7`). Only the name, type and versions are required.
/// Without a default, a field is zero or empty. A field that is nullable in any version is an
/// `Option`.
macro_rules! tables {
    ($(
        $(#[$about:meta])*
        $name:ident {$(
            $(#[$field_about:meta])*
            $field:ident: $type:ty $(= $default:expr)?, $since:literal $(- $until:literal)? $(+)?
            $(, null $null_since:literal +)? $(, tag $tag:literal)?;
        )+}
    )+) => {$(
        $(#[$about])*
        #[derive(Debug, Clone, PartialEq)]
        pub struct $name {
            $(
                $(#[$field_about])*
                pub $field: $type,
            )+
        }

        /// The layout of each field, as a constant with the field's name.
        #[allow(non_upper_case_globals)]
        impl $name {$(
            const $field: $crate::layout::Field = $crate::layout::Field::named(
                stringify!($field),
                stringify!($type),
                <$type as $crate::codec::Value>::KIND,
            )
            .since($since)
            $(.until($until))?
            $(.null_since($null_since))?
            $(.tagged($tag))?
            $(.or(stringify!($default)))?;
        )+}

        impl Default for $name {
            fn default() -> Self {
                Self {
                    $($field: value_or_absent!($($default)?),)+
                }
            }
        }

        impl $crate::codec::Struct for $name {
            const FIELDS: &'static [$crate::layout::Field] = &[$(Self::$field),+];

            fn read_fields(
                from: &mut $crate::codec::Reader,
            ) -> Result<Self, $crate::codec::Malformed> {
                let mut new = Self::default();
                $(if Self::$field.is_plain(from.version) {
                    new.$field = from.field(&Self::$field)?;
                })+
                if from.flexible {
                    from.tags(|tag, from| {
                        $(if Self::$field.is_tagged(tag, from.version) {
                            new.$field = from.field(&Self::$field)?;
                        })+
                        Ok(())
                    })?;
                }
                Ok(new)
            }

            fn write_fields(
                &self,
                to: &mut $crate::codec::Writer<'_>,
            ) -> Result<(), $crate::codec::Malformed> {
                $(if Self::$field.is_plain(to.version) {
                    to.field(&Self::$field, &self.$field)?;
                })+
                if to.flexible {
                    let mut tags = Vec::new();
                    $(if let Some(tag) = Self::$field.tag
                        && Self::$field.is_in(to.version)
                        && self.$field != Self::default().$field
                    {
                        tags.push((tag, to.content(&Self::$field, &self.$field)?));
                    })+
                    to.tags(tags)?;
                }
                Ok(())
            }

            #[cfg(test)]
            fn any_fields(noise: &mut $crate::tests::Noise, version: i16) -> Self {
                let mut new = Self::default();
                $(if Self::$field.is_in(version) {
                    let value: $type = $crate::codec::Value::any(noise, version);
                    if Self::$field.takes(&value, version) {
                        new.$field = value;
                    }
                })+
                new
            }
        }
    )+};
}

macro_rules! value_or_absent {
    () => {
        $crate::codec::Value::absent()
    };
    ($default:expr) => {
        $default
    };
}

/// Declares the request of an API: its key, its response type and its versions.
macro_rules! request {
    (
        $name:ident $key:literal -> $response:ty,
        $lowest:literal - $highest:literal, flexible $flexible:literal +
    ) => {
        message!($name, $lowest, $highest, $flexible, header 1);

        impl kafka_protocol::protocol::Request for $name {
            const KEY: i16 = $key;
            type Response = $response;
        }
    };
}

macro_rules! response {
    ($name:ident, $lowest:literal - $highest:literal, flexible $flexible:literal +) => {
        message!($name, $lowest, $highest, $flexible, header 0);
    };
}

/// Implements the traits that `kafka-protocol` requires of a message. In flexible versions the
/// header version is one higher.
macro_rules! message {
    ($name:ident, $lowest:literal, $highest:literal, $flexible:literal, header $header:literal) => {
        impl $name {
            pub const TABLE: $crate::layout::Table = $crate::layout::Table {
                name: stringify!($name),
                versions: ($lowest, $highest),
                shape: $crate::layout::Shape {
                    flexible: $flexible,
                    fields: <$name as $crate::codec::Struct>::FIELDS,
                },
            };
        }

        impl kafka_protocol::protocol::Message for $name {
            const VERSIONS: kafka_protocol::protocol::VersionRange =
                kafka_protocol::protocol::VersionRange {
                    min: $lowest,
                    max: $highest,
                };
            const DEPRECATED_VERSIONS: Option<kafka_protocol::protocol::VersionRange> = None;
        }

        impl kafka_protocol::protocol::HeaderVersion for $name {
            fn header_version(version: i16) -> i16 {
                $header + i16::from(version >= $flexible)
            }
        }

        impl kafka_protocol::protocol::Encodable for $name {
            fn encode<B: kafka_protocol::protocol::buf::ByteBufMut>(
                &self,
                buf: &mut B,
                version: i16,
            ) -> anyhow::Result<()> {
                Ok($crate::codec::encode(&Self::TABLE, self, buf, version)?)
            }

            fn compute_size(&self, version: i16) -> anyhow::Result<usize> {
                let mut bytes = Vec::new();
                self.encode(&mut bytes, version)?;
                Ok(bytes.len())
            }
        }

        impl kafka_protocol::protocol::Decodable for $name {
            fn decode<B: kafka_protocol::protocol::buf::ByteBuf>(
                buf: &mut B,
                version: i16,
            ) -> anyhow::Result<Self> {
                Ok($crate::codec::decode(&Self::TABLE, buf, version)?)
            }
        }
    };
}

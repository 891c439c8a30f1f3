//! The numbered databases. The streams of database N have names that begin with `redis-dbN.`. In
//! database 0, a key is the name itself, and can therefore reach any topic.

use crate::error::{Result, failure};
use std::borrow::Cow;
use tidelog_messaging::catalog::{NAME_BYTES_MAX, Queue, REDIS_STREAM, Storage};
use tidelog_messaging::{Table, Value};

/// The number of databases, as in Redis's default configuration.
const DATABASES: u8 = 16;
/// The attribute that has the number of a stream's database, unless that is 0.
const DATABASE_ATTRIBUTE: &str = "redis-database";

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Database(pub u8);

impl Database {
    pub fn numbered(number: i64) -> Result<Database> {
        let number = u8::try_from(number)
            .ok()
            .filter(|number| *number < DATABASES);
        number
            .map(Database)
            .ok_or_else(|| failure("DB index is out of range"))
    }

    /// Returns the database of a stream that a Redis client has created, and `None` for any other
    /// entry.
    pub fn of(queue: &Queue) -> Option<Database> {
        let definition = &queue.definition;
        definition
            .attribute(REDIS_STREAM)
            .filter(|_| queue.storage == Storage::Own)?;
        let number = definition
            .attribute(DATABASE_ATTRIBUTE)
            .and_then(Value::as_integer);
        Database::numbered(number.unwrap_or(0)).ok()
    }

    /// Returns the database that a stream's name belongs to, whichever database the stream was
    /// created in.
    pub fn of_name(name: &str) -> Database {
        let mut others = (1..DATABASES).map(Database);
        others
            .find(|database| name.starts_with(&database.prefix()))
            .unwrap_or_default()
    }

    /// Returns the attributes of a new stream in this database.
    pub fn attributes(self) -> Table {
        let mut attributes = vec![(REDIS_STREAM.to_owned(), Value::Bool(true))];
        if self.0 != 0 {
            attributes.push((DATABASE_ATTRIBUTE.to_owned(), Value::I32(self.0.into())));
        }
        attributes
    }

    fn prefix(self) -> String {
        match self.0 {
            0 => String::new(),
            number => format!("redis-db{number}."),
        }
    }

    /// Returns the name of a key's stream.
    pub fn stream_name(self, key: &[u8]) -> Result<Cow<'_, str>> {
        let prefix = self.prefix();
        let bytes_max = NAME_BYTES_MAX - prefix.len();
        match str::from_utf8(key)
            .ok()
            .filter(|key| key.len() <= bytes_max)
        {
            Some(key) if prefix.is_empty() => Ok(key.into()),
            Some(key) => Ok((prefix + key).into()),
            None => Err(failure(format!(
                "a name must be UTF-8, with at most {bytes_max} bytes"
            ))),
        }
    }

    /// Returns the key of one of this database's streams.
    pub fn key_of(self, stream: &Queue) -> &str {
        let name = &stream.definition.name;
        name.strip_prefix(&self.prefix()).unwrap_or(name)
    }
}

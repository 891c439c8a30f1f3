//! Limits on what clients put into the metadata, which every broker keeps in memory.

use tidelog_messaging::catalog::{Kind, NAME_BYTES_MAX, QueueSettings};
use tidelog_messaging::record::encode_table;
use tidelog_messaging::{Error, Result, Table};

const TABLE_BYTES_MAX: usize = 64 << 10;

pub fn check_name(kind: Kind, name: &str) -> Result<()> {
    if name.is_empty() {
        return Err(Error::Invalid(format!("the name of the {kind} is empty")));
    }
    check_text(&format!("the name of the {kind}"), Some(name))
}

/// Checks a routing key, or the name of an entry that need not exist.
pub fn check_text(what: &str, text: Option<&str>) -> Result<()> {
    match text.is_none_or(|text| text.len() <= NAME_BYTES_MAX) {
        true => Ok(()),
        false => Err(Error::Invalid(format!(
            "{what} may have at most {NAME_BYTES_MAX} bytes"
        ))),
    }
}

pub fn check_table(table: &Table) -> Result<()> {
    match encode_table(table).len() <= TABLE_BYTES_MAX {
        true => Ok(()),
        false => Err(Error::Invalid(format!(
            "the arguments may have at most {TABLE_BYTES_MAX} bytes"
        ))),
    }
}

pub fn check_settings(settings: &QueueSettings) -> Result<()> {
    if let Some(forwarding) = &settings.forwarding {
        check_text("the name of the handler", Some(&forwarding.handler))?;
        let bytes = forwarding.parameters.len() + forwarding.pause.as_ref().map_or(0, String::len);
        if bytes > TABLE_BYTES_MAX || forwarding.rate == Some(0) {
            return Err(Error::Invalid(format!(
                "a forwarder needs a positive rate, and at most {TABLE_BYTES_MAX} bytes of parameters"
            )));
        }
    }
    let exchange = settings.dead_letter_exchange.as_deref();
    check_text("the name of the dead-letter exchange", exchange)?;
    let key = settings.dead_letter_routing_key.as_deref();
    check_text("the dead-letter routing key", key)
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidelog_messaging::Value;

    #[test]
    fn names_and_tables_are_bounded() {
        let text = |bytes| "a".repeat(bytes);
        assert_eq!(check_name(Kind::Queue, &text(NAME_BYTES_MAX)), Ok(()));
        assert!(check_name(Kind::Queue, &text(NAME_BYTES_MAX + 1)).is_err());
        assert!(check_name(Kind::Queue, "").is_err());
        let table = |bytes| vec![("a".to_owned(), Value::text(text(bytes)))];
        assert_eq!(check_table(&table(TABLE_BYTES_MAX - 100)), Ok(()));
        assert!(check_table(&table(TABLE_BYTES_MAX)).is_err());
    }
}

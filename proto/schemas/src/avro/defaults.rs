//! Checks the defaults of fields.

use super::encoder::Encoder;
use super::types::{Kind, Types};
use crate::error::SchemaError;

/// Checks the records that the schema itself defines. `bytes` is the size of its text.
pub fn check(types: &Types, bytes: usize) -> Result<(), SchemaError> {
    let mut encoder = Encoder::new(types, bytes);
    for defined in types {
        let (Kind::Record(record), Some(named)) = (&defined.kind, &defined.named) else {
            continue;
        };
        for field in record.fields.iter().filter(|_| !named.is_imported) {
            let Some(default) = &field.default else {
                continue;
            };
            if let Err(mismatch) = encoder.check_default(field.type_id, default) {
                let mismatch = mismatch.in_field(&field.name);
                let (path, reason) = mismatch.explain(named.name.simple());
                let message = format!("{path}: invalid default: {reason}");
                return Err(if mismatch.exceeds_limit() {
                    SchemaError::TooLarge(message)
                } else {
                    SchemaError::Invalid(message)
                });
            }
        }
    }
    Ok(())
}

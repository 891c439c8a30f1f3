//! Translates the declaration of an exchange to the catalog's entry and back.

use super::{Arguments, attributes, check_property, declared};
use crate::error::{Exception, precondition, resource};
use tidelog_messaging::catalog::{Exchange, ExchangeKind, Kind};
use tidelog_messaging::{Table, Value};

const KINDS: [(&str, ExchangeKind); 5] = [
    ("direct", ExchangeKind::Direct),
    ("fanout", ExchangeKind::Fanout),
    ("topic", ExchangeKind::Topic),
    ("headers", ExchangeKind::Headers),
    ("x-consistent-hash", ExchangeKind::Hash),
];
const DELAYED: &str = "x-delayed-message";
const DELAYED_TYPE: &str = "x-delayed-type";
const ALTERNATE: &str = "alternate-exchange";
const HASH_HEADER: &str = "hash-header";
const HASH_PROPERTY: &str = "hash-property";
const HASHED_PROPERTIES: [&str; 3] = ["correlation_id", "message_id", "timestamp"];

/// An exchange as AMQP describes it.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct ExchangeDeclaration {
    pub name: String,
    /// The type of the exchange, such as `topic`.
    pub kind: String,
    pub durable: bool,
    pub auto_delete: bool,
    pub internal: bool,
    pub arguments: Table,
}

impl ExchangeDeclaration {
    /// Returns the declaration of any exchange, even of one that was not declared through AMQP.
    pub fn of(exchange: &Exchange) -> ExchangeDeclaration {
        let kind = KINDS.iter().find(|(_, kind)| *kind == exchange.kind);
        let kind = kind.map_or("", |(name, _)| name);
        let derived = || {
            let alternate = exchange.alternate.as_deref().map(|name| (ALTERNATE, name));
            let delayed = exchange.is_logged.then_some((DELAYED_TYPE, kind));
            let all = alternate.into_iter().chain(delayed);
            all.map(|(name, value)| (name.to_owned(), Value::text(value)))
                .collect()
        };
        let declared = declared(&exchange.attributes);
        ExchangeDeclaration {
            name: exchange.name.clone(),
            kind: if exchange.is_logged { DELAYED } else { kind }.to_owned(),
            durable: declared.is_none_or(|(durable, _)| durable),
            auto_delete: exchange.auto_delete,
            internal: exchange.is_internal,
            arguments: declared.map_or_else(derived, |(_, arguments)| arguments.clone()),
        }
    }

    /// Returns the catalog's entry for this declaration. Fails with 406 for an unknown type or an
    /// invalid argument.
    pub fn definition(&self, namespace: &str) -> Result<Exchange, Exception> {
        let arguments = Arguments {
            table: &self.arguments,
            resource: &resource(Kind::Exchange, &self.name, namespace),
        };
        let is_logged = self.kind == DELAYED;
        let kind = if is_logged {
            let kind = arguments.word(DELAYED_TYPE, &KINDS)?;
            kind.ok_or_else(|| arguments.invalid(DELAYED_TYPE, "the argument is required"))?
        } else {
            let found = KINDS.iter().find(|(name, _)| *name == self.kind);
            let unknown = || precondition(format!("unknown exchange type '{}'", self.kind));
            found.ok_or_else(unknown)?.1
        };
        if kind == ExchangeKind::Hash {
            let property =
                arguments.word(HASH_PROPERTY, &HASHED_PROPERTIES.map(|name| (name, ())))?;
            if arguments.text(HASH_HEADER)?.is_some() && property.is_some() {
                let reason = "hash-header and hash-property are mutually exclusive";
                return Err(arguments.invalid(HASH_PROPERTY, reason));
            }
        }
        Ok(Exchange {
            namespace: namespace.to_owned(),
            name: self.name.clone(),
            kind,
            is_logged,
            hashes_names: false,
            is_internal: self.internal,
            auto_delete: self.auto_delete,
            alternate: arguments.text(ALTERNATE)?.map(str::to_owned),
            attributes: attributes(self.durable, &self.arguments),
        })
    }

    /// Fails with 406 if the type, a flag or a known argument differs from that of `existing`.
    pub fn check_equivalent(&self, existing: &Exchange) -> Result<(), Exception> {
        let current = ExchangeDeclaration::of(existing);
        let resource = &resource(Kind::Exchange, &existing.name, &existing.namespace);
        check_property(resource, "type", &self.kind, &current.kind)?;
        check_property(resource, "durable", self.durable, current.durable)?;
        check_property(
            resource,
            "auto_delete",
            self.auto_delete,
            current.auto_delete,
        )?;
        check_property(resource, "internal", self.internal, current.internal)?;
        let table = &self.arguments;
        let known: &[&str] = match existing.is_logged {
            true => &[ALTERNATE, DELAYED_TYPE],
            false => &[ALTERNATE],
        };
        Arguments { table, resource }.check_same(&current.arguments, known)
    }
}

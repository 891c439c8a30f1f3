//! The methods of AMQP 0-9-1 and of RabbitMQ's extensions.

use super::DecodeError;
use super::field::{Reader, Writer};
use bytes::Bytes;
use tidelog_messaging::Table;

/// Returns the class id and the method id in the payload of a method frame.
pub fn method_id(payload: &[u8]) -> Option<(u16, u16)> {
    let mut reader = Reader::new(payload);
    Some((reader.read().ok()?, reader.read().ok()?))
}

/// Defines the methods. Each entry has the class id, the method id, the name, the type of a leading
/// reserved field if there is one, and the fields.
macro_rules! methods {
    ($($class:literal $id:literal $name:ident $([$reserved:ty])? { $($field:ident: $type:ty),* })*) => {
        #[derive(Debug, Clone, PartialEq)]
        pub enum Method {
            $($name($name),)*
        }

        $(
            #[derive(Debug, Clone, Default, PartialEq)]
            pub struct $name {
                $(pub $field: $type,)*
            }

            impl $name {
                /// The class id and the method id.
                pub const ID: (u16, u16) = ($class, $id);
            }

            impl From<$name> for Method {
                fn from(method: $name) -> Method {
                    Method::$name(method)
                }
            }
        )*

        impl Method {
            /// The ids of all methods.
            pub const IDS: &[(u16, u16)] = &[$($name::ID),*];

            /// Returns the class id and the method id.
            pub fn id(&self) -> (u16, u16) {
                match self {
                    $(Method::$name(_) => $name::ID,)*
                }
            }

            /// Decodes the payload of a method frame.
            pub fn decode(payload: &[u8]) -> Result<Method, DecodeError> {
                let mut reader = Reader::new(payload);
                let method = match (reader.read()?, reader.read()?) {
                    $(($class, $id) => {
                        $(reader.read::<$reserved>()?;)?
                        Method::$name($name { $($field: reader.read()?,)* })
                    })*
                    (class, id) => return Err(DecodeError::Method(class, id)),
                };
                reader.finish().map(|()| method)
            }

            pub(super) fn write(&self, writer: &mut Writer<'_>) {
                let (class, id) = self.id();
                writer.write(&class);
                writer.write(&id);
                match self {
                    $(Method::$name($name { $($field),* }) => {
                        $(writer.write(&<$reserved>::default());)?
                        $(writer.write($field);)*
                    })*
                }
            }
        }
    };
}

methods! {
    10 10 ConnectionStart {
        major: u8, minor: u8, properties: Table, mechanisms: Bytes, locales: Bytes
    }
    10 11 ConnectionStartOk { properties: Table, mechanism: String, response: Bytes, locale: String }
    10 20 ConnectionSecure { challenge: Bytes }
    10 21 ConnectionSecureOk { response: Bytes }
    10 30 ConnectionTune { channel_max: u16, frame_max: u32, heartbeat: u16 }
    10 31 ConnectionTuneOk { channel_max: u16, frame_max: u32, heartbeat: u16 }
    10 40 ConnectionOpen { virtual_host: String, capabilities: String, insist: bool }
    10 41 ConnectionOpenOk [String] {}
    10 50 ConnectionClose { code: u16, text: Vec<u8>, class: u16, method: u16 }
    10 51 ConnectionCloseOk {}
    10 60 ConnectionBlocked { reason: String }
    10 61 ConnectionUnblocked {}
    10 70 ConnectionUpdateSecret { secret: Bytes, reason: String }
    10 71 ConnectionUpdateSecretOk {}

    20 10 ChannelOpen [String] {}
    20 11 ChannelOpenOk [Bytes] {}
    20 20 ChannelFlow { active: bool }
    20 21 ChannelFlowOk { active: bool }
    20 40 ChannelClose { code: u16, text: Vec<u8>, class: u16, method: u16 }
    20 41 ChannelCloseOk {}

    30 10 AccessRequest { realm: String, flags: u8 }
    30 11 AccessRequestOk { ticket: u16 }

    40 10 ExchangeDeclare [u16] {
        exchange: String, kind: String, passive: bool, durable: bool, auto_delete: bool,
        internal: bool, no_wait: bool, arguments: Table
    }
    40 11 ExchangeDeclareOk {}
    40 20 ExchangeDelete [u16] { exchange: String, if_unused: bool, no_wait: bool }
    40 21 ExchangeDeleteOk {}
    40 30 ExchangeBind [u16] {
        destination: String, source: String, routing_key: String, no_wait: bool, arguments: Table
    }
    40 31 ExchangeBindOk {}
    40 40 ExchangeUnbind [u16] {
        destination: String, source: String, routing_key: String, no_wait: bool, arguments: Table
    }
    40 51 ExchangeUnbindOk {}

    50 10 QueueDeclare [u16] {
        queue: String, passive: bool, durable: bool, exclusive: bool, auto_delete: bool,
        no_wait: bool, arguments: Table
    }
    50 11 QueueDeclareOk { queue: String, messages: u32, consumers: u32 }
    50 20 QueueBind [u16] {
        queue: String, exchange: String, routing_key: String, no_wait: bool, arguments: Table
    }
    50 21 QueueBindOk {}
    50 30 QueuePurge [u16] { queue: String, no_wait: bool }
    50 31 QueuePurgeOk { messages: u32 }
    50 40 QueueDelete [u16] { queue: String, if_unused: bool, if_empty: bool, no_wait: bool }
    50 41 QueueDeleteOk { messages: u32 }
    50 50 QueueUnbind [u16] { queue: String, exchange: String, routing_key: String, arguments: Table }
    50 51 QueueUnbindOk {}

    60 10 BasicQos { prefetch_size: u32, prefetch_count: u16, global: bool }
    60 11 BasicQosOk {}
    60 20 BasicConsume [u16] {
        queue: String, consumer_tag: String, no_local: bool, no_ack: bool, exclusive: bool,
        no_wait: bool, arguments: Table
    }
    60 21 BasicConsumeOk { consumer_tag: String }
    60 30 BasicCancel { consumer_tag: String, no_wait: bool }
    60 31 BasicCancelOk { consumer_tag: String }
    60 40 BasicPublish [u16] {
        exchange: String, routing_key: String, mandatory: bool, immediate: bool
    }
    60 50 BasicReturn { code: u16, text: String, exchange: String, routing_key: String }
    60 60 BasicDeliver {
        consumer_tag: String, delivery_tag: u64, redelivered: bool, exchange: String,
        routing_key: String
    }
    60 70 BasicGet [u16] { queue: String, no_ack: bool }
    60 71 BasicGetOk {
        delivery_tag: u64, redelivered: bool, exchange: String, routing_key: String, messages: u32
    }
    60 72 BasicGetEmpty [String] {}
    60 80 BasicAck { delivery_tag: u64, multiple: bool }
    60 90 BasicReject { delivery_tag: u64, requeue: bool }
    60 100 BasicRecoverAsync { requeue: bool }
    60 110 BasicRecover { requeue: bool }
    60 111 BasicRecoverOk {}
    60 120 BasicNack { delivery_tag: u64, multiple: bool, requeue: bool }

    85 10 ConfirmSelect { no_wait: bool }
    85 11 ConfirmSelectOk {}

    90 10 TxSelect {}
    90 11 TxSelectOk {}
    90 20 TxCommit {}
    90 21 TxCommitOk {}
    90 30 TxRollback {}
    90 31 TxRollbackOk {}
}

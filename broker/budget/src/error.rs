//! Why the budget refuses a request or closes a connection.

/// Except after [`BudgetError::TooLarge`], the client may try again later.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum BudgetError {
    #[error("the user's requests are using its whole share of client.memory.max.bytes")]
    Exhausted,
    #[error(
        "the user's connections, channels and consumers are using its whole share of \
         client.memory.max.bytes"
    )]
    TooMany,
    #[error("the request would take more than a quarter of client.memory.max.bytes in memory")]
    TooLarge,
    #[error("the request did not arrive in time")]
    TooSlow,
    #[error(
        "the connection holds a part of client.memory.max.bytes without making progress, and other \
         clients need it"
    )]
    Stalled,
    #[error(
        "the consumer has not read its deliveries within client.unread.timeout.ms, and other \
         clients need their part of client.memory.max.bytes"
    )]
    NotReading,
    #[error("client.memory.max.bytes is exceeded, and this connection is among the largest")]
    Exceeded,
}

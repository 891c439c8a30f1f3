//! Startup errors.

use crate::data_dir::DataDirError;
use tidelog_replication::ReplicationError;

/// Why a broker failed to start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    /// The cause is part of the message instead of the error's source, which would print it twice.
    #[error("cannot listen on {address} ({setting}): {cause}; is another broker running there?")]
    Listen {
        setting: &'static str,
        address: String,
        cause: std::io::Error,
    },
    #[error(transparent)]
    Replication(#[from] ReplicationError),
    #[error("cannot start a cleaner thread: {0}")]
    Thread(std::io::Error),
    #[error("{0}")]
    InvalidConfig(String),
}

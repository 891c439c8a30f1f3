//! Remedies for a broker that fails to start.

use anyhow::anyhow;
use std::error::Error;
use std::io::{self, ErrorKind};
use tidelog_broker::StartError;
use tidelog_broker::data_dir::DataDirError;
use tidelog_replication::ReplicationError;
use tidelog_storage::error::{Shortage, StorageError};

/// Formats the error with its cause stated once, and a remedy if one is known.
pub fn explain(error: &StartError) -> anyhow::Error {
    let (setting, address, cause) = match error {
        StartError::Listen {
            setting,
            address,
            cause,
        } => (*setting, address, cause),
        StartError::Replication(ReplicationError::Listen { address, source }) => {
            ("peer.listener", address, source)
        }
        StartError::Replication(ReplicationError::Storage(StorageError::DiskFull {
            cause,
            ..
        })) => {
            let remedy = match cause {
                Shortage::DiskSpace => {
                    "free up space outside data.dir and the journal's directory, or enlarge the disk"
                }
                Shortage::WriteError(_) => "check the disk; see docs/runbooks/disks.md",
                Shortage::OpenFiles => "raise the limit (ulimit -n, or LimitNOFILE for systemd)",
            };
            return anyhow!("{error}: {remedy}");
        }
        // These messages already include the cause, so do not attach it again as the source.
        StartError::DataDir(DataDirError::Journal(_)) if is_permission_denied(error) => {
            return anyhow!(
                "{error}: give the broker's user write access to journal.dir and data.dir"
            );
        }
        other if is_permission_denied(other) => {
            return anyhow!(
                "{other}: give the broker's user write access, or set data.dir to another \
                 directory"
            );
        }
        other => return anyhow!("{other}"),
    };
    anyhow!(
        "cannot listen on {address} ({setting}): {cause}{}",
        listen_remedy(cause, setting)
    )
}

fn listen_remedy(cause: &io::Error, setting: &str) -> String {
    match cause.kind() {
        ErrorKind::AddrInUse => {
            format!(": stop the program that listens there, or set {setting} to another port")
        }
        ErrorKind::PermissionDenied => {
            format!(": ports this low are privileged; set {setting} to a higher port")
        }
        ErrorKind::AddrNotAvailable => {
            format!(": set {setting} to an address of this machine, or to 0.0.0.0 for all")
        }
        _ => String::new(),
    }
}

fn is_permission_denied(error: &StartError) -> bool {
    let mut next: Option<&(dyn Error + 'static)> = Some(error);
    while let Some(error) = next {
        let cause = error.downcast_ref::<io::Error>();
        if cause.is_some_and(|e| e.kind() == ErrorKind::PermissionDenied) {
            return true;
        }
        next = error.source();
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cause_appears_once_with_the_remedy() {
        let cause = |code| io::Error::from_raw_os_error(code);
        let listen = |code| StartError::Listen {
            setting: "listeners",
            address: "10.0.0.1:80".to_owned(),
            cause: cause(code),
        };
        let peer = ReplicationError::Listen {
            address: "10.0.0.1:9192".to_owned(),
            source: cause(98),
        };
        let data_dir = DataDirError::Io {
            path: "/data".into(),
            source: cause(13),
        };
        for (error, remedy) in [
            (listen(98), "set listeners to another port"),
            (listen(13), "set listeners to a higher port"),
            (listen(99), "set listeners to an address of this machine"),
            (peer.into(), "set peer.listener to another port"),
            (data_dir.into(), "set data.dir to another directory"),
        ] {
            let message = format!("{:#}", explain(&error));
            assert_eq!(message.matches("(os error").count(), 1, "{message}");
            assert!(message.contains(remedy), "{message}");
        }
    }
}

//! What to do about a broker that does not start.

use anyhow::anyhow;
use std::error::Error;
use std::io::{self, ErrorKind};
use tidelog_broker::StartError;
use tidelog_replication::ReplicationError;
use tidelog_storage::error::{Shortage, StorageError};

/// The cause, once, and the remedy where it is known.
pub fn explained(error: &StartError) -> anyhow::Error {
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
                Shortage::DiskSpace => "free space outside data.dir, or enlarge the disk",
                Shortage::OpenFiles => "raise the limit (ulimit -n, or LimitNOFILE for systemd)",
            };
            return anyhow!("{error}: {remedy}");
        }
        // Their texts have the cause in them, so it must not follow once more as the error's
        // source.
        other if is_refused_by_the_system(other) => {
            return anyhow!(
                "{other}: let the user who runs the broker write there, or set data.dir to another folder"
            );
        }
        other => return anyhow!("{other}"),
    };
    anyhow!(
        "cannot listen on {address} ({setting}): {cause}{}",
        of_port(cause, setting)
    )
}

fn of_port(cause: &io::Error, setting: &str) -> String {
    match cause.kind() {
        ErrorKind::AddrInUse => {
            format!(": stop the program that listens there, or give {setting} another port")
        }
        ErrorKind::PermissionDenied => {
            format!(": ports this low are kept for the system, give {setting} a higher one")
        }
        ErrorKind::AddrNotAvailable => {
            format!(": write an address of this machine into {setting}, or 0.0.0.0 for all of them")
        }
        _ => String::new(),
    }
}

fn is_refused_by_the_system(error: &StartError) -> bool {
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
    use tidelog_broker::data_dir::DataDirError;

    #[test]
    fn the_cause_is_told_once_with_the_remedy() {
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
        let folder = DataDirError::Io {
            path: "/data".into(),
            source: cause(13),
        };
        for (error, remedy) in [
            (listen(98), "give listeners another port"),
            (listen(13), "give listeners a higher one"),
            (listen(99), "an address of this machine into listeners"),
            (peer.into(), "give peer.listener another port"),
            (folder.into(), "set data.dir to another folder"),
        ] {
            let said = format!("{:#}", explained(&error));
            assert_eq!(said.matches("(os error").count(), 1, "{said}");
            assert!(said.contains(remedy), "{said}");
        }
    }
}

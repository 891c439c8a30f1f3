//! Chooses the isolation level, and reports the open transactions that hold records back.

use anyhow::{Result, bail};
use clap::ValueEnum;
use std::time::Duration;
use tidelog_client::{Admin, Isolation, TopicPartition};
use tidelog_ops::{Offsets, open_transactions};

/// While it follows, the command reports a transaction that two checks in a row have found.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Debug, Clone, Copy, ValueEnum)]
pub enum Level {
    #[value(name = "read_uncommitted")]
    Uncommitted,
    #[value(name = "read_committed")]
    Committed,
}

/// The option overrides the setting `isolation.level`.
pub fn choose(option: Option<Level>, setting: Option<&str>) -> Result<Isolation> {
    match option
        .map(Ok)
        .or_else(|| setting.map(|text| Level::from_str(text, true)))
    {
        Some(Ok(Level::Uncommitted)) => Ok(Isolation::ReadUncommitted),
        None | Some(Ok(Level::Committed)) => Ok(Isolation::ReadCommitted),
        Some(Err(_)) => bail!("isolation.level must be read_committed or read_uncommitted"),
    }
}

/// Says on standard error that transactions stop the output at these offsets, if there are any.
pub fn report(first_offsets: &Offsets) {
    if let Some(listed) = open_transactions::listed(first_offsets) {
        eprintln!(
            "tidelog: an open transaction holds back the records of {listed}; --isolation-level \
             read_uncommitted prints them"
        );
    }
}

/// Reports each transaction that stays open for long, until the command ends.
pub async fn watch(admin: Admin, partitions: Vec<TopicPartition>) {
    let (mut earlier, mut reported) = (Offsets::new(), Offsets::new());
    loop {
        // The consumer reports the partitions that are unavailable.
        let found = open_transactions::first_offsets(&admin, &partitions).await;
        let found = found.unwrap_or_default();
        let mut lasting = found.clone();
        lasting.retain(|name, at| earlier.get(name) == Some(at) && reported.get(name) != Some(at));
        report(&lasting);
        reported.extend(lasting);
        earlier = found;
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_option_overrides_the_setting() {
        let setting = Some("READ_UNCOMMITTED");
        assert_eq!(choose(None, None).unwrap(), Isolation::ReadCommitted);
        assert_eq!(choose(None, setting).unwrap(), Isolation::ReadUncommitted);
        assert_eq!(
            choose(Some(Level::Committed), setting).unwrap(),
            Isolation::ReadCommitted
        );
        choose(None, Some("committed")).unwrap_err();
    }
}

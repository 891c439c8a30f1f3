//! No message is discarded as a side effect, and no command shows or stores another value than its
//! user expects.

mod dead_letter_access;
mod dead_letters;
mod decimals;
mod retention;
mod transactions;

use crate::RECOVERY_TIMEOUT;
use crate::amqp::same;
use anyhow::{Result, ensure};
use tidelog_client::{Admin, ClientConfig};
use tidelog_tests::{Cluster, ClusterOptions, wait};

struct Site {
    cluster: Cluster,
    admin: Admin,
}

impl Site {
    async fn start(options: ClusterOptions) -> Result<Site> {
        let cluster = Cluster::start_with(options).await?;
        let admin = Admin::new(ClientConfig::new(&cluster.bootstrap())).await?;
        Ok(Site { cluster, admin })
    }

    /// Starts one broker. The settings have TOML values.
    async fn single(listeners: &'static [&'static str], settings: &[(&str, &str)]) -> Result<Site> {
        let settings = settings
            .iter()
            .map(|&(name, value)| (name.into(), value.into()));
        Site::start(ClusterOptions {
            brokers: 1,
            listeners,
            settings: settings.collect(),
            ..ClusterOptions::default()
        })
        .await
    }

    /// Runs commands that are separated by semicolons, and returns the output of the last.
    fn run(&self, script: &str) -> Result<String> {
        script.split(';').try_fold(String::new(), |_, line| {
            self.cluster
                .command(&Vec::from_iter(line.split_whitespace()))
        })
    }

    fn fails(&self, line: &str, reason: &str) -> Result<()> {
        let error = self
            .cluster
            .failing_command(&Vec::from_iter(line.split_whitespace()))?;
        ensure!(error.contains(reason), "{line}: {error}");
        Ok(())
    }

    /// Waits until the queue has these numbers of ready messages and of waiting dead letters.
    async fn until_counts(&self, queue: &str, ready: u64, waiting: u64) -> Result<()> {
        wait::until(queue, RECOVERY_TIMEOUT, async || {
            let counts = self
                .admin
                .describe_queue(queue)
                .await?
                .and_then(|it| it.counts);
            let counts = counts.map(|it| (it.ready, it.in_flight, it.waiting_dead_letters));
            same(counts, Some((ready, 0, waiting))).map(Some)
        })
        .await
    }
}

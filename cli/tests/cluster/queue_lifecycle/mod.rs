//! A declared queue keeps what its settings promise, gets its dead letters back, and takes its share
//! group with it when it is deleted.

mod deletion;
mod mistakes;
mod redrive;
mod settings;

use crate::RECOVERY_TIMEOUT;
use crate::amqp::same;
use anyhow::{Result, ensure};
use tidelog_client::{Admin, ClientConfig};
use tidelog_tests::{Cluster, ClusterOptions, dev, wait};

struct Site {
    cluster: Cluster,
    admin: Admin,
}

impl Site {
    /// Runs commands that are separated by semicolons, and returns the output of the last.
    fn run(&self, script: &str) -> Result<String> {
        script.split(';').try_fold(String::new(), |_, line| {
            self.cluster
                .command(&Vec::from_iter(line.split_whitespace()))
        })
    }

    fn prints(&self, script: &str, expected: &str) -> Result<()> {
        let printed = self.run(script)?;
        ensure!(printed.contains(expected), "{script}: {printed}");
        Ok(())
    }

    /// Runs a command that must succeed, and say something on standard error.
    fn warns(&self, line: &str, warning: &str) -> Result<()> {
        let line = format!("{line} --bootstrap {}", self.cluster.bootstrap());
        let output = dev::run(&Vec::from_iter(line.split_whitespace()))?;
        let errors = String::from_utf8(output.stderr)?;
        ensure!(
            output.status.success() && errors.contains(warning),
            "{line}: {errors}"
        );
        Ok(())
    }

    fn fails(&self, line: &str, reason: &str) -> Result<()> {
        let error = self
            .cluster
            .failing_command(&Vec::from_iter(line.split_whitespace()))?;
        ensure!(error.contains(reason), "{line}: {error}");
        Ok(())
    }

    /// Waits until the queue has this many ready messages, and no others.
    async fn until_ready(&self, queue: &str, ready: u64) -> Result<()> {
        wait::until(queue, RECOVERY_TIMEOUT, async || {
            let counts = self
                .admin
                .describe_queue(queue)
                .await?
                .and_then(|it| it.counts);
            let counts = counts.map(|it| (it.ready, it.in_flight + it.waiting_dead_letters));
            same(counts, Some((ready, 0))).map(Some)
        })
        .await
    }
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_queue_loses_no_job_from_its_declaration_to_its_deletion() -> Result<()> {
    let cluster = Cluster::start_with(ClusterOptions {
        listeners: &["sqs.listeners", "amqp.listeners"],
        ..ClusterOptions::default()
    })
    .await?;
    let admin = Admin::new(ClientConfig::new(&cluster.bootstrap())).await?;
    let mut site = Site { cluster, admin };
    settings::those_without_effect_are_refused_or_reported(&site).await?;
    settings::a_declaration_keeps_progress_and_dead_letters(&site).await?;
    prefetched_jobs_keep_their_only_delivery(&site)?;
    redrive::only_the_failed_subscription_gets_a_message_again(&site).await?;
    redrive::a_forged_history_moves_nothing(&site).await?;
    redrive::a_full_queue_leaves_the_rest_behind_its_exchange(&site).await?;
    redrive::copies_for_others_do_not_fill_a_queue(&site).await?;
    redrive::a_snapshot_keeps_a_redriven_copy(&site).await?;
    mistakes::dead_letters_wait_for_a_missing_target(&site).await?;
    mistakes::a_redrive_displaces_no_healthy_job(&site).await?;
    deletion::a_worker_that_outlives_its_queue_repeats_no_job(&site).await?;
    deletion::the_group_goes_although_its_coordinator_dies(&mut site).await
}

fn prefetched_jobs_keep_their_only_delivery(site: &Site) -> Result<()> {
    site.run(
        "queue create once -p 3 -c delivery.limit=0;
         group alter plain -c share.delivery.count.limit=1 -c share.auto.offset.reset=earliest;
         produce once -p 0 a; produce once -p 1 a; produce once -p 2 a",
    )?;
    for queue in ["once", "plain"].repeat(3) {
        same(
            site.run(&format!("queue take {queue} --topic once"))?,
            "a\n",
        )?;
    }
    site.prints(
        "queue delete plain --if-empty",
        "its topics keep their records",
    )?;
    site.fails("queue delete plain", "does not exist")
}

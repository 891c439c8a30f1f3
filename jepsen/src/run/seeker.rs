//! A consumer that keeps returning to old offsets, so that remote records are read during faults.

use std::time::Duration;

use anyhow::{Result, ensure};
use tidelog_client::{Admin, Consumer, ConsumerRecord, StartPosition};
use tokio::time::{sleep, timeout};

use super::random::Random;
use super::readers::Reader;
use super::{APPENDED, key_of};
use crate::history::{Kind, Op};

/// A response ends with its object, so the second poll crosses a boundary.
const POLLS: usize = 2;
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
const PAUSE: Duration = Duration::from_millis(300);

impl Reader {
    /// Reads a little from random offsets, and looks the records up by time, until stopped.
    ///
    /// # Errors
    /// Fails if a read or a look-up skips the record that it asks for.
    pub async fn seek(self) -> Result<()> {
        let mut consumer = Consumer::new(self.0.config(), self.isolation()).await?;
        let admin = Admin::new(self.0.config()).await?;
        let mut random = Random::new(u64::from(self.0.process));
        let mut known_ends = vec![0; self.0.partitions as usize];
        while self.0.is_running() {
            sleep(PAUSE).await;
            let partition = random.between(0, known_ends.len() as u64) as usize;
            let end = &mut known_ends[partition];
            let from = random.between(0, *end as u64 + 1) as i64;
            let position = (partition as i32, from);
            if let Some(record) = self.read_at(&mut consumer, position, end).await? {
                self.look_up(&admin, &record).await?;
            }
        }
        Ok(())
    }

    /// Polls from an offset, and returns the first record. Advances `known_end`.
    async fn read_at(
        &self,
        consumer: &mut Consumer,
        (partition, from): (i32, i64),
        known_end: &mut i64,
    ) -> Result<Option<ConsumerRecord>> {
        let key = key_of(&self.0.topic, partition);
        let position = (&*self.0.topic, partition, StartPosition::Offset(from));
        if let Err(error) = consumer.assign([position]).await {
            self.0.recorder.error(&error);
            return Ok(None);
        }
        let keys = vec![key.clone()];
        self.0.event(Kind::Ok, Op::Assign { keys });
        let mut first = None;
        for _ in 0..POLLS {
            let began_ms = self.0.recorder.now_ms();
            match timeout(RESPONSE_TIMEOUT, consumer.next()).await {
                Ok(Ok(fetched)) => {
                    self.record_poll(began_ms, None, &fetched)?;
                    *known_end = fetched.last_stable_offset.max(*known_end);
                    first = first.or(fetched.records.into_iter().next());
                }
                Ok(Err(error)) => self.0.recorder.error(&error),
                Err(_) => break,
            }
        }
        // Without transactions, every offset has a record.
        if let Some(record) = first.as_ref().filter(|_| self.0.topic == APPENDED) {
            let found = record.offset;
            ensure!(found == from, "a read of {key} at {from} began at {found}");
        }
        Ok(first)
    }

    /// A look-up of a record's timestamp must find that record or an earlier one.
    async fn look_up(&self, admin: &Admin, record: &ConsumerRecord) -> Result<()> {
        let (offset, time_ms) = (record.offset, record.timestamp_ms);
        let at = StartPosition::Timestamp(time_ms);
        let lookup = admin.offsets([(self.0.topic.clone(), record.partition, at)]);
        match timeout(RESPONSE_TIMEOUT, lookup).await {
            Ok(Ok(found)) => ensure!(
                matches!(found[..], [(_, _, first)] if first <= offset),
                "offset {offset} has the timestamp {time_ms}, but a look-up found {found:?}"
            ),
            Ok(Err(error)) => self.0.recorder.error(&error),
            Err(_) => {}
        }
        Ok(())
    }
}

//! Sends records and reports the outcome.

use super::Produce;
use super::encode::Encoder;
use super::input::{LongLine, read_blocks};
use super::lines::{self, Line, Lines};
use super::meter::{self, Meter};
use super::new_topic::MissingTopic;
use super::resume::{LineTracker, count};
use super::source::Source;
use crate::interrupts::Interrupts;
use crate::{color, output};
use anyhow::{Context, Error, Result, bail};
use bytes::Bytes;
use futures_util::FutureExt;
use serde_json::json;
use std::fs::File;
use std::io::Write;
use std::pin::pin;
use std::time::Duration;
use tidelog_client::{Delivery, Producer, RecordPosition};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};

/// If flushing after an interrupt takes longer than this, a notice is printed.
const NOTICE_DELAY: Duration = Duration::from_secs(1);
/// The number of blocks read ahead of sending.
const BLOCKS_AHEAD: usize = 8;

/// A run in progress.
pub struct Run<'a> {
    args: &'a Produce,
    producer: Producer,
    /// Set if the topic did not exist, until that has been reported.
    missing: Option<MissingTopic>,
    lines: Lines,
    /// Whether any record was passed to the producer.
    has_sent: bool,
    written: LineTracker,
    /// The delivery of a single record given as an argument.
    single: Option<Delivery>,
    meter: Meter,
    /// Whether another run can resume with the same input.
    can_resume: bool,
}

impl<'a> Run<'a> {
    pub fn new(
        args: &'a Produce,
        producer: Producer,
        missing: Option<MissingTopic>,
        source: &Source,
        encoder: Encoder,
    ) -> Run<'a> {
        Run {
            args,
            producer,
            missing,
            lines: Lines::new(args.line_format(encoder)),
            has_sent: false,
            written: LineTracker::new(args.selected_lines()),
            single: None,
            meter: Meter::new(source.size_bytes(), source.has_progress()),
            can_resume: source.can_resume(),
        }
    }

    /// Sends the whole input. Records may still be in flight on return.
    pub async fn send(&mut self, source: Source) -> Result<()> {
        match source {
            Source::Lines(file) => self.send_lines(file).await,
            Source::Messages(records) => {
                let is_single = records.len() == 1;
                for record in records {
                    self.lines.bytes = record.value.as_ref().map_or(0, |v| v.len() as u64);
                    let sent = self.producer.send(record).await;
                    self.has_sent = true;
                    let sent = sent.map(|delivery| self.single = is_single.then_some(delivery));
                    self.report_new_topic(sent.map_err(Error::from)).await?;
                }
                Ok(())
            }
        }
    }

    async fn send_lines(&mut self, file: File) -> Result<()> {
        let (blocks, mut read) = mpsc::channel(BLOCKS_AHEAD);
        let is_raw = self.args.raw;
        let reader = tokio::task::spawn_blocking(move || read_blocks(file, is_raw, &blocks));
        while let Some(block) = read.recv().await {
            let sent = self.send_block(&block.text).await;
            self.report_new_topic(sent).await?;
            let progress = self.producer.progress();
            if let Some(error) = progress.first_error {
                return Err(error.into());
            }
            self.written.collect_outcomes();
            self.meter.read(block.read_bytes);
            self.meter.show(progress.delivered_records);
            if self.lines.is_done() {
                return Ok(());
            }
        }
        reader.await?.map_err(|error| {
            let location = match &self.args.file {
                // All earlier lines were sent.
                _ if error.is::<LongLine>() => self.location(self.lines.number() + 1),
                Some(path) => path.display().to_string(),
                None => "standard input".to_owned(),
            };
            error.context(location)
        })?;
        self.lines.finish()
    }

    /// Describes the location of a line for an error message.
    fn location(&self, line: u64) -> String {
        match &self.args.file {
            Some(path) => format!("line {line} of {}", path.display()),
            None => format!("line {line}"),
        }
    }

    async fn send_block(&mut self, block: &Bytes) -> Result<()> {
        for line in lines::split(block) {
            let read = self.lines.read(line);
            let number = self.lines.number();
            match read.with_context(|| self.location(number))? {
                Line::Record(record) => {
                    self.has_sent = true;
                    match self.producer.send(record).await {
                        Ok(delivery) => self.written.sent(number, delivery),
                        Err(error) if error.blames_record() => {
                            let error = output::with_remedy(error.into());
                            return Err(error.context(self.location(number)));
                        }
                        Err(error) => return Err(error.into()),
                    }
                }
                Line::Blank => self.written.skip(number),
                Line::Skipped => {}
            }
        }
        Ok(())
    }

    /// Reports whether the first record created the topic.
    async fn report_new_topic(&mut self, sent: Result<()>) -> Result<()> {
        // Skipped and invalid lines never reach the brokers.
        match self.missing.take_if(|_| self.has_sent) {
            Some(missing) => missing.report(sent).await,
            None => sent,
        }
    }

    /// Waits until no records are in flight or, after an interrupt, until the next interrupt.
    pub async fn flush(
        &mut self,
        interrupts: &mut Interrupts,
        is_interrupted: &mut bool,
    ) -> Result<()> {
        let producer = self.producer.clone();
        let mut flush = pin!(producer.flush());
        let mut interrupted_at = is_interrupted.then(Instant::now);
        loop {
            tokio::select! {
                flushed = &mut flush => return Ok(flushed?),
                () = interrupts.next() => {
                    if *is_interrupted {
                        bail!("some records that were sent may not have been written");
                    }
                    *is_interrupted = true;
                    interrupted_at = Some(Instant::now());
                }
                () = sleep(meter::SHOW_EVERY) => {
                    if interrupted_at.take_if(|at| at.elapsed() >= NOTICE_DELAY).is_some() {
                        self.meter.end(None);
                        eprintln!(
                            "tidelog: waiting for in-flight records; press Ctrl-C again to \
                             abandon them"
                        );
                    }
                    self.meter.show(producer.progress().delivered_records);
                }
            }
        }
    }

    /// Reports the outcome of the run.
    pub fn end(&mut self, sent: Result<()>, is_interrupted: bool) -> Result<()> {
        let progress = self.producer.progress();
        let records = progress.delivered_records;
        self.written.collect_outcomes();
        let failure = self
            .written
            .failure()
            .filter(|failure| failure.is_invalid());
        // Prefer the root cause, a record's own error, to any follow-on error.
        let sent = match (failure, progress.first_error) {
            (Some(failure), _) => {
                let error = output::with_remedy(failure.error.clone().into());
                Err(error.context(self.location(failure.line)))
            }
            (None, Some(error)) => Err(error.into()),
            (None, None) => sent,
        };
        let mut message = match sent {
            Ok(()) if !is_interrupted => return self.total(records),
            Ok(()) => "interrupted".to_owned(),
            Err(error) => format!("{:#}", output::with_remedy(error)),
        };
        self.meter.end(None);
        if self.can_resume && (records > 0 || failure.is_some()) {
            message = format!("{message}; {}", self.written.advice(records));
        } else if is_interrupted || records > 0 {
            message = format!("{message}; {} written", count(records, "record"));
        }
        if is_interrupted {
            eprintln!("{} {}", color::error("tidelog:"), color::plain(&message));
            return Ok(());
        }
        bail!(message)
    }

    fn total(&self, records: u64) -> Result<()> {
        let single = self.single.clone().and_then(FutureExt::now_or_never);
        let location = single.and_then(Result::ok);
        let topic = &self.args.topic;
        match location {
            Some(RecordPosition {
                partition,
                offset: Some(offset),
                ..
            }) => self.meter.end(Some(&format!(
                "written to {topic}-{partition} at offset {offset}"
            ))),
            _ => self.meter.end_with_total(records, self.lines.bytes),
        }
        if self.args.target.json() {
            let mut done = json!({
                "topic": self.args.topic,
                "records": records,
                "bytes": self.lines.bytes,
                "seconds": self.meter.elapsed().as_secs_f64(),
            });
            if let Some(location) = location {
                done["partition"] = location.partition.into();
                done["offset"] = location.offset.into();
            }
            writeln!(std::io::stdout(), "{done}")?;
        }
        Ok(())
    }
}

//! Prints the records of a queue in the formats of `tidelog consume`.

use crate::consume::decode::{DecodeOption, Decoder};
use crate::consume::format::{Format, Style, format};
use crate::output::Target;
use anyhow::Result;
use clap::Args;
use std::io::{BufWriter, IsTerminal, Stdout, Write, stdout};
use tidelog_client::ConsumerRecord;

#[derive(Debug, Args)]
pub struct PrintOptions {
    /// Record format, as for `tidelog consume --format`: %k key, %v value, %o offset, %p partition,
    /// %t topic, %d time, %h headers
    #[arg(long, default_value = "%v\\n", value_parser = format)]
    format: Format,
    /// Print time, partition, offset, key and headers before each value
    #[arg(long, short, conflicts_with = "format")]
    long: bool,
    #[command(flatten)]
    decoding: DecodeOption,
}

/// Prints records and flushes after each, because a printed record may be acknowledged.
pub struct Printer {
    format: Format,
    style: Style<'static>,
    json: bool,
    pub decoder: Decoder,
    out: BufWriter<Stdout>,
}

impl Printer {
    pub fn new(printing: &PrintOptions, target: &Target) -> Result<Printer> {
        Ok(Printer {
            format: if printing.long {
                Format::long()
            } else {
                printing.format.clone()
            },
            style: Style {
                null: if printing.long { "null" } else { "" },
                on_terminal: stdout().is_terminal(),
            },
            json: target.json(),
            decoder: printing.decoding.decoder(target)?,
            out: BufWriter::new(stdout()),
        })
    }

    pub async fn print(&mut self, record: &ConsumerRecord) -> Result<()> {
        let decoded = self.decoder.decode(record).await?;
        if self.json {
            self.style.write_json(&mut self.out, record, &decoded)?;
        } else {
            self.format
                .write(&mut self.out, record, &decoded, self.style)?;
        }
        Ok(self.out.flush()?)
    }
}

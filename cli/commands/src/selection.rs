//! The options that select records, for `search`, `topic copy` and `topic erase`.

use crate::output::{Target, name_value, unescape};
use anyhow::{Error, Result};
use clap::Args;
use std::ops::Range;
use tidelog_ops::search::{Criteria, Path, Schemas, criteria};

/// The group of the options that concern a record's contents. A command must declare it.
pub const CONTENTS: &str = "condition";

/// A value with its text, which stays the same when an age means another time.
type Typed<T> = (String, T);

fn time(text: &str) -> Result<Typed<i64>, String> {
    Ok((text.to_owned(), criteria::time(text)?))
}

fn condition(text: &str) -> Result<Typed<Path>, String> {
    Ok((text.to_owned(), Path::parse(text)?))
}

#[derive(Debug, Args)]
pub struct Selection {
    /// Only records with this key, as text, a number or decoded JSON; \xHH stands for a byte, and \\ for a backslash
    #[arg(long, short, group = CONTENTS)]
    key: Option<String>,
    /// Only records with this header. Can be repeated
    #[arg(long, short = 'H', group = CONTENTS, value_name = "NAME=VALUE", value_parser = name_value)]
    header: Vec<(String, String)>,
    /// Only records with this trace id in their traceparent header
    #[arg(long, group = CONTENTS, value_name = "ID", value_parser = criteria::trace_id)]
    trace_id: Option<String>,
    /// Only records whose decoded value meets this condition, such as 'customer.id = c7'. Can be repeated
    #[arg(long = "where", group = CONTENTS, value_name = "CONDITION", value_parser = condition)]
    conditions: Vec<Typed<Path>>,
    /// Only records from this time on: a time such as 2026-12-20T13:30Z, or an age such as 5m
    #[arg(long, value_name = "TIME", value_parser = time)]
    since: Option<Typed<i64>>,
    /// Only records before this time, in the same format as --since
    #[arg(long, value_name = "TIME", value_parser = time)]
    until: Option<Typed<i64>>,
    /// Only this partition. Can be repeated
    #[arg(long, short, value_name = "N", value_parser = clap::value_parser!(i32).range(0..))]
    partition: Vec<i32>,
    /// Only these offsets of each partition, such as 17, 100-199 or 100-
    #[arg(long, group = CONTENTS, value_name = "RANGE", value_parser = criteria::offsets)]
    offsets: Option<Range<i64>>,
}

impl Selection {
    pub fn criteria(&self) -> Result<Criteria> {
        let key = self.key.as_deref().map(unescape).transpose();
        let criteria = Criteria {
            key: key.map_err(Error::msg)?,
            headers: self.header.clone(),
            trace_id: self.trace_id.clone(),
            since_ms: self.since.as_ref().map(|it| it.1),
            until_ms: self.until.as_ref().map(|it| it.1),
            values: Vec::from_iter(self.conditions.iter().map(|it| it.1.clone())),
            partitions: self.partition.clone(),
            offsets: self.offsets.clone(),
        };
        criteria.check().map_err(Error::msg)?;
        Ok(criteria)
    }

    /// The options as they were typed, in an order of their own.
    pub fn options(&self) -> Vec<String> {
        let mut all = Vec::new();
        all.extend(self.key.iter().map(|key| format!("key {key}")));
        all.extend(
            self.header
                .iter()
                .map(|(name, value)| format!("header {name}={value}")),
        );
        all.extend(self.trace_id.iter().map(|id| format!("trace {id}")));
        all.extend(
            self.conditions
                .iter()
                .map(|(text, _)| format!("where {text}")),
        );
        all.extend(self.since.iter().map(|(text, _)| format!("since {text}")));
        all.extend(self.until.iter().map(|(text, _)| format!("until {text}")));
        all.extend(
            self.partition
                .iter()
                .map(|index| format!("partition {index}")),
        );
        all.extend(
            self.offsets
                .iter()
                .map(|it| format!("offsets {} {}", it.start, it.end)),
        );
        all.sort_unstable();
        all
    }
}

pub fn schemas(target: &Target) -> Schemas {
    match target.registry() {
        Ok(registry) => Schemas::Registry(registry),
        Err(error) => Schemas::Unavailable(format!("{error:#}")),
    }
}

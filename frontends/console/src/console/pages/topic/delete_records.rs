//! Deletes all records before a position by advancing the partitions' start offsets.

use super::{About, Tab, address, confirmed, said};
use crate::console::amounts::{count, counted};
use crate::console::{Console, Frame, Result, Section, Visit, render};
use askama::Template;
use axum::Router;
use axum::extract::{Form, Path, Query};
use axum::response::Response;
use axum::routing::get;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::sync::Arc;
use tidelog_client::{Error, ErrorCode, PartitionContents, StartPosition, TopicPartition};
use tidelog_values::clock::now_ms;
use tidelog_values::position::{Place, place};

/// Partitions beyond this number are counted but not listed.
const ROWS: usize = 50;

pub fn routes() -> Router<Arc<Console>> {
    let path = "/ui/topics/{topic}/partitions/delete-records";
    Router::new().route(path, get(ask).post(delete))
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Asked {
    /// The position of the first record to keep, in input syntax.
    before: String,
    /// All partitions when empty.
    partition: String,
}

/// The records that one partition would lose.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Loss {
    partition: i32,
    /// The current start offset.
    start: i64,
    /// The new start offset.
    kept: i64,
}

#[derive(Template)]
#[template(path = "topic_delete_records.html")]
struct Page {
    frame: Frame,
    topic: About,
    asked: Asked,
    /// The partitions that would lose records; empty until a position is entered.
    losses: Vec<Loss>,
    refusal: Option<String>,
}

impl Page {
    /// The number of records that would be deleted.
    fn records(&self) -> i64 {
        self.losses.iter().map(|loss| loss.kept - loss.start).sum()
    }

    /// The exact offsets, for the confirmation form.
    fn offsets(&self) -> String {
        let each = self.losses.iter();
        let each = each.map(|loss| format!("{}:{}", loss.partition, loss.kept));
        each.collect::<Vec<_>>().join(" ")
    }
}

async fn ask(
    visit: Visit,
    Path(name): Path<String>,
    Query(asked): Query<Asked>,
) -> Result<Response> {
    let topic = About::in_danger(&visit, &name, Tab::Partitions).await?;
    let planned = match asked.before.trim() {
        "" => Ok(Vec::new()),
        _ => plan(&visit, &topic, &asked).await?,
    };
    let (losses, refusal) = match planned {
        Ok(losses) => (losses, None),
        Err(refusal) => (Vec::new(), Some(refusal)),
    };
    let page = Page {
        frame: visit.frame(Section::Topics, format!("Delete records of {name}")),
        topic,
        asked,
        losses,
        refusal,
    };
    render(&visit, &page)
}

/// The records that each partition would lose, or the reason why none can be deleted.
async fn plan(visit: &Visit, topic: &About, asked: &Asked) -> Result<Result<Vec<Loss>, String>> {
    let before = match place(asked.before.trim()) {
        Ok(before) => before,
        Err(refusal) => return Ok(Err(format!("“{}”: {refusal}.", asked.before))),
    };
    let mut held = topic.contents.clone();
    if !asked.partition.is_empty() {
        held.retain(|place, _| place.partition.to_string() == asked.partition);
    }
    let is_whole = match &*asked.partition {
        "" => topic.untold() == 0,
        _ => !held.is_empty(),
    };
    if !is_whole {
        let refusal = "Some partition leaders are not responding. Try again in a moment, or select \
             another partition.";
        return Ok(Err(refusal.to_owned()));
    }
    let time = match before {
        Place::Time(ms) => Some(ms),
        Place::Ago(ms) => Some((now_ms() - ms).max(0)),
        _ => None,
    };
    let mut at_time = BTreeMap::new();
    if let Some(ms) = time {
        let places = held.keys();
        let at = StartPosition::Timestamp(ms);
        let places = places.map(|place| (place.topic.to_string(), place.partition, at));
        let found = visit
            .admin()
            .await?
            .offsets(places.collect::<Vec<_>>())
            .await?;
        at_time.extend(
            found
                .into_iter()
                .map(|(_, partition, offset)| (partition, offset)),
        );
    }
    let losses = held.iter().filter_map(|(place, held)| {
        let partition = place.partition;
        let kept = first_kept(before, held, at_time.get(&partition).copied())?;
        Some(Loss {
            partition,
            start: held.start_offset,
            kept,
        })
    });
    let losses: Vec<Loss> = losses.collect();
    Ok(match losses.is_empty() {
        true => Err("There are no records before that position.".to_owned()),
        false => Ok(losses),
    })
}

/// The first offset that a partition keeps; `None` if it loses no records.
fn first_kept(before: Place, held: &PartitionContents, at_time: Option<i64>) -> Option<i64> {
    let offset = match before {
        Place::Earliest => return None,
        Place::Latest => held.end_offset,
        Place::Offset(offset) | Place::Forward(offset) => offset,
        Place::Back(number) => held.end_offset.saturating_sub(number),
        Place::Time(_) | Place::Ago(_) => at_time?,
    };
    // Records written since the preview are kept.
    let offset = offset.min(held.end_offset);
    (offset > held.start_offset).then_some(offset)
}

#[derive(Deserialize)]
struct Confirmed {
    /// `PARTITION:OFFSET` pairs separated by spaces.
    offsets: String,
    #[serde(default)]
    name: String,
}

async fn delete(
    visit: Visit,
    Path(name): Path<String>,
    Form(given): Form<Confirmed>,
) -> Result<Response> {
    let place = format!("{}/partitions", address(&name));
    if let Err(refusal) = confirmed(&name, &given.name) {
        return Ok(visit.not_done(&format!("{place}/delete-records"), refusal));
    }
    let Some(before) = read(&name, &given.offsets) else {
        let refusal = "Nothing was deleted: the request has no offsets.";
        return Ok(visit.not_done(&place, refusal));
    };
    let deleted = visit.admin().await?.delete_records(&before).await;
    Ok(match deleted {
        Ok(starts) => {
            let partitions = counted(starts.len(), "partition");
            visit.done(
                &place,
                format!("Deleted records from {partitions} of {name}."),
            )
        }
        Err(error) => visit.not_done(&place, explained(&error)),
    })
}

fn explained(error: &Error) -> String {
    match error.code() {
        Some(ErrorCode::POLICY_VIOLATION) => {
            "Nothing was deleted: records cannot be deleted from a compacted topic \
             (cleanup.policy=compact)."
                .to_owned()
        }
        _ => said(error),
    }
}

fn read(topic: &str, offsets: &str) -> Option<BTreeMap<TopicPartition, Option<i64>>> {
    let each = offsets.split_whitespace().map(|one| {
        let (partition, offset) = one.split_once(':')?;
        let place = TopicPartition::new(topic, partition.parse::<i32>().ok()?);
        Some((place, Some(offset.parse::<i64>().ok()?)))
    });
    let each: BTreeMap<_, _> = each.collect::<Option<_>>()?;
    (!each.is_empty()).then_some(each)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_partition_keeps_what_is_not_before_the_place() {
        let held = PartitionContents {
            start_offset: 10,
            end_offset: 30,
            bytes: None,
        };
        for (before, at_time, kept) in [
            (Place::Earliest, None, None),
            (Place::Latest, None, Some(30)),
            (Place::Offset(20), None, Some(20)),
            (Place::Offset(10), None, None),
            (Place::Offset(99), None, Some(30)),
            (Place::Back(5), None, Some(25)),
            (Place::Back(50), None, None),
            (Place::Time(1), Some(12), Some(12)),
            (Place::Ago(1), Some(10), None),
        ] {
            assert_eq!(first_kept(before, &held, at_time), kept, "{before:?}");
        }
    }

    #[test]
    fn the_form_says_exactly_what_goes() {
        let read = |text| read("orders", text);
        let expected = [(0, 12), (7, 3)];
        let expected = expected.map(|(p, o)| (TopicPartition::new("orders", p), Some(o)));
        assert_eq!(read("0:12 7:3"), Some(expected.into_iter().collect()));
        for wrong in ["", "0", "0:x", "0:1 a:2"] {
            assert_eq!(read(wrong), None, "{wrong}");
        }
    }
}

//! Resets a group's offsets: previews the change in each partition, then applies exactly that
//! change.

mod wish;

use super::Subject;
use crate::console::amounts::{count, counted};
use crate::console::{Console, Frame, Notice, Result, Trouble, Visit, render};
use askama::Template;
use axum::Router;
use axum::extract::{Form, Path, Query};
use axum::response::Response;
use axum::routing::get;
use serde::Deserialize;
use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::sync::Arc;
use tidelog_client::{Admin, TopicPartition};
use tidelog_ops::Offsets;
use tidelog_ops::position::Position;
use tidelog_ops::reset::{self, Goal, Plan, Step, progress};
use wish::{To, Wish};

/// Partitions beyond this number are counted but not listed.
const ROWS_MAX: usize = 500;

pub fn routes() -> Router<Arc<Console>> {
    Router::new().route("/ui/groups/{group}/reset", get(ask).post(change))
}

/// A planned reset.
struct Change {
    plan: Plan,
    is_queue: bool,
}

impl Change {
    fn rows(&self) -> impl Iterator<Item = (&TopicPartition, &Step)> {
        self.plan.iter().take(ROWS_MAX)
    }

    fn left_out(&self) -> usize {
        self.plan.len().saturating_sub(ROWS_MAX)
    }

    /// Describes the effect on the records of one partition.
    fn effect(&self, step: &Step) -> String {
        let again = if self.is_queue {
            "redelivered"
        } else {
            "read again"
        };
        match step.from.map(|from| step.to - from) {
            None => "starts here".to_owned(),
            Some(0) => "unchanged".to_owned(),
            Some(by @ 1..) => format!("{} skipped", count(by)),
            Some(by) => format!("{} {again}", count(-by)),
        }
    }

    /// Describes the effect on all partitions.
    fn summary(&self) -> String {
        let moves = self
            .plan
            .values()
            .filter_map(|step| Some(step.to - step.from?));
        let (mut back, mut forth) = (0, 0);
        for by in moves {
            match by {
                ..0 => back -= by,
                _ => forth += by,
            }
        }
        let again = if self.is_queue {
            "redelivered"
        } else {
            "read again"
        };
        let parts = [(back, again), (forth, "skipped")];
        let parts = parts.iter().filter(|(records, _)| *records > 0);
        let parts = parts.map(|(records, what)| format!("{} {what}", counted(records, "record")));
        let parts: Vec<String> = parts.collect();
        let changed = self.plan.values().filter(|step| step.from != Some(step.to));
        match changed.count() {
            0 => "No change: the group is already at these offsets.".to_owned(),
            changed if parts.is_empty() => {
                format!("Initial offsets for {}.", counted(changed, "partition"))
            }
            changed => format!(
                "{}, in {}.",
                parts.join(" and "),
                counted(changed, "partition")
            ),
        }
    }

    fn is_idle(&self) -> bool {
        self.plan.values().all(|step| step.from == Some(step.to))
    }

    /// The plan as the form submits it, one partition per line.
    fn text(&self) -> String {
        self.plan
            .iter()
            .fold(String::new(), |mut text, (place, step)| {
                let _ = writeln!(text, "{} {} {}", place.topic, place.partition, step.to);
                text
            })
    }
}

/// Parses the output of [`Change::text`].
fn read(text: &str) -> Option<Offsets> {
    let lines = text.lines().map(|line| {
        let mut words = line.split_whitespace();
        let place = TopicPartition::new(words.next()?, words.next()?.parse().ok()?);
        let offset = words
            .next()?
            .parse()
            .ok()
            .filter(|&offset: &i64| offset >= 0)?;
        words.next().is_none().then_some((place, offset))
    });
    lines.collect()
}

#[derive(Template)]
#[template(path = "group_reset.html")]
struct Page {
    frame: Frame,
    group: Subject,
    wish: Wish,
    change: Option<Change>,
}

async fn ask(
    visit: Visit,
    Path(name): Path<String>,
    Query(given): Query<Vec<(String, String)>>,
) -> Result<Response> {
    let group = Subject::find(&visit, &name).await?;
    let mut frame = visit.frame(group.section(), format!("Reset {name}"));
    let wish = Wish::read(&given);
    let planned = plan(&visit, &group, &wish).await;
    let change = planned.unwrap_or_else(|reason| {
        frame.notice = Some(Notice {
            is_good: false,
            text: reason,
        });
        None
    });
    let page = Page {
        frame,
        group,
        wish,
        change,
    };
    render(&visit, &page)
}

/// Plans the reset; `None` until a target has been selected.
///
/// # Errors
/// Returns a message for the user.
async fn plan(visit: &Visit, group: &Subject, wish: &Wish) -> Result<Option<Change>, String> {
    let Some(to) = wish.to()? else {
        return Ok(None);
    };
    let admin = visit.admin().await.map_err(|_| "No broker is reachable.")?;
    let goal = match to {
        To::At(position) => Goal::At(position),
        To::Group(other) => Goal::As(other_group(&admin, &other).await?),
    };
    let places = places(&admin, group, wish, &goal).await;
    let planned = reset::plan(&admin, &places.map_err(told)?, &group.at, &goal).await;
    let plan = planned.map_err(told)?;
    if plan.is_empty() {
        return Err("There are no offsets to change: select other topics.".to_owned());
    }
    Ok(Some(Change {
        plan,
        is_queue: group.is_queue(),
    }))
}

fn told(error: tidelog_client::Error) -> String {
    format!("{error}.")
}

async fn other_group(admin: &Admin, other: &str) -> Result<Offsets, String> {
    let kind = admin.describe_group(other).await.map_err(told)?.kind;
    let at = progress(admin, other, &kind).await.map_err(told)?;
    match at.is_empty() {
        true => Err(format!("Group {other} has no offsets.")),
        false => Ok(at),
    }
}

/// The partitions to reset: those of the selected topics, or else of all topics of the group or of
/// the source group.
async fn places(
    admin: &Admin,
    group: &Subject,
    wish: &Wish,
    goal: &Goal,
) -> tidelog_client::Result<BTreeSet<TopicPartition>> {
    let is_meant = |topic: &str| wish.topics.is_empty() || wish.topics.contains(topic);
    let known = match goal {
        Goal::As(offsets) => offsets,
        Goal::At(_) => &group.at,
    };
    let places = known.keys().filter(|place| is_meant(&place.topic));
    let mut places: BTreeSet<TopicPartition> = places.cloned().collect();
    if let Goal::At(Position::At(_) | Position::Ago(_)) = goal {
        let topics: BTreeSet<&str> = places.iter().map(|place| &*place.topic).collect();
        let topics: Vec<String> = topics.into_iter().map(str::to_owned).collect();
        for topic in admin.existing_topics(&topics).await? {
            let partitions = topic.partitions.iter().map(|partition| partition.index);
            places.extend(partitions.map(|index| TopicPartition::new(&*topic.name, index)));
        }
    }
    Ok(places)
}

#[derive(Deserialize)]
struct Given {
    plan: String,
}

async fn change(
    visit: Visit,
    Path(name): Path<String>,
    Form(given): Form<Given>,
) -> Result<Response> {
    let offsets = read(&given.plan).filter(|offsets| !offsets.is_empty());
    let offsets =
        offsets.ok_or_else(|| Trouble::Refused("No offsets were submitted.".to_owned()))?;
    let group = Subject::find(&visit, &name).await?;
    let admin = visit.admin().await?;
    let done = reset::execute(&admin, &name, &group.description.kind, &offsets).await;
    let partitions = counted(offsets.len(), "partition");
    let text = format!("Reset the offsets of {name} in {partitions}.");
    Ok(group.answer(&visit, done, (&group.home(), text)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn change(steps: &[(Option<i64>, i64)]) -> Change {
        let steps = steps.iter().enumerate().map(|(partition, &(from, to))| {
            let place = TopicPartition::new("orders", partition as i32);
            (
                place,
                Step {
                    from,
                    to,
                    end: 9_000,
                },
            )
        });
        Change {
            plan: steps.collect(),
            is_queue: false,
        }
    }

    #[test]
    fn a_change_says_what_becomes_of_the_records() {
        let change = change(&[(Some(2_000), 500), (Some(5), 7), (Some(4), 4), (None, 0)]);
        let effects = change.rows().map(|(_, step)| change.effect(step));
        let expected = ["1,500 read again", "2 skipped", "unchanged", "starts here"];
        assert_eq!(effects.collect::<Vec<_>>(), expected);
        let summary = "1,500 records read again and 2 records skipped, in 3 partitions.";
        assert_eq!(change.summary(), summary);
    }

    #[test]
    fn what_is_changed_is_what_was_shown() {
        let change = change(&[(Some(2_000), 500), (None, 7)]);
        let offsets = change
            .plan
            .iter()
            .map(|(place, step)| (place.clone(), step.to));
        assert_eq!(read(&change.text()), Some(offsets.collect()));
        for wrong in [
            "orders",
            "orders 0",
            "orders x 1",
            "orders 0 -1",
            "orders 0 1 2",
        ] {
            assert_eq!(read(wrong), None, "{wrong}");
        }
    }
}

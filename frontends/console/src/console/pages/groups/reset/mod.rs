//! Resets a group's offsets: previews the change in each partition, then applies exactly that
//! change.

mod form;

use super::TargetGroup;
use crate::console::format::counted;
use crate::console::{Console, Frame, Notice, PageError, PageRequest, Result, render};
use askama::Template;
use axum::Router;
use axum::extract::{Form, Path, Query};
use axum::response::Response;
use axum::routing::get;
use form::{FormTarget, ResetForm};
use serde::Deserialize;
use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::sync::Arc;
use tidelog_client::{Admin, TopicPartition};
use tidelog_ops::Offsets;
use tidelog_ops::position::Position;
use tidelog_ops::reset::{self, OffsetChange, Plan, ResetTarget, progress};

/// Partitions beyond this number are counted but not listed.
const ROWS_MAX: usize = 500;

pub fn routes() -> Router<Arc<Console>> {
    Router::new().route("/ui/groups/{group}/reset", get(show_form).post(change))
}

/// A planned reset.
struct Change {
    plan: Plan,
    is_queue: bool,
}

impl Change {
    fn rows(&self) -> impl Iterator<Item = (&TopicPartition, &OffsetChange)> {
        self.plan.iter().take(ROWS_MAX)
    }

    fn omitted(&self) -> usize {
        self.plan.len().saturating_sub(ROWS_MAX)
    }

    /// Such as `up to 5 records skipped`, or `None` if both bounds are 0.
    fn bounds(&self, repeated: i64, skipped: i64) -> Option<String> {
        let again = if self.is_queue {
            "redelivered"
        } else {
            "read again"
        };
        let parts = [(repeated, again), (skipped, "skipped")].into_iter();
        let parts = parts.filter(|(records, _)| *records > 0);
        let parts = parts.map(|(records, label)| format!("{} {label}", counted(records, "record")));
        let parts: Vec<String> = parts.collect();
        (!parts.is_empty()).then(|| parts.join(" and up to "))
    }

    /// Describes the effect on the records of one partition.
    fn effect(&self, step: &OffsetChange) -> String {
        match self.bounds(step.repeated_max(), step.skipped_max()) {
            Some(bounds) => format!("up to {bounds}"),
            None if step.from.is_none() => "starts here".to_owned(),
            None => "unchanged".to_owned(),
        }
    }

    /// Describes the effect on all partitions.
    fn summary(&self) -> String {
        let sum = |bound: fn(&OffsetChange) -> i64| self.plan.values().map(bound).sum();
        let bounds = self.bounds(
            sum(OffsetChange::repeated_max),
            sum(OffsetChange::skipped_max),
        );
        let changed = self.plan.values().filter(|step| step.from != Some(step.to));
        match (changed.count(), bounds) {
            (0, _) => "No change: the group is already at these offsets.".to_owned(),
            (changed, None) => format!("Initial offsets for {}.", counted(changed, "partition")),
            (changed, Some(bounds)) => {
                format!("Up to {bounds}, in {}.", counted(changed, "partition"))
            }
        }
    }

    /// The number of partitions in which the members decide where the group would continue.
    fn unknown_positions(&self) -> usize {
        let steps = self.plan.values();
        steps.filter(|step| step.position().is_none()).count()
    }

    fn is_noop(&self) -> bool {
        self.plan.values().all(|step| step.from == Some(step.to))
    }

    /// The plan as the form submits it, one partition per line.
    fn text(&self) -> String {
        self.plan
            .iter()
            .fold(String::new(), |mut text, (topic_partition, step)| {
                let _ = writeln!(
                    text,
                    "{} {} {} {}",
                    topic_partition.topic,
                    topic_partition.partition,
                    step.to,
                    step.from.unwrap_or(-1)
                );
                text
            })
    }
}

/// Parses the output of [`Change::text`] into the new offsets, and those that the group had.
fn read(text: &str) -> Option<(Offsets, Offsets)> {
    let (mut to, mut from) = (Offsets::new(), Offsets::new());
    for line in text.lines() {
        let [topic, partition, new, old] = line.split_whitespace().collect::<Vec<_>>()[..] else {
            return None;
        };
        let key = TopicPartition::new(topic, partition.parse().ok()?);
        from.extend(
            Some(old.parse().ok()?)
                .filter(|it| *it >= 0)
                .map(|it| (key.clone(), it)),
        );
        to.insert(key, new.parse().ok().filter(|it| *it >= 0)?);
    }
    (!to.is_empty()).then_some((to, from))
}

#[derive(Template)]
#[template(path = "group_reset.html")]
struct Page {
    frame: Frame,
    group: TargetGroup,
    form: ResetForm,
    change: Option<Change>,
}

async fn show_form(
    request: PageRequest,
    Path(name): Path<String>,
    Query(submitted): Query<Vec<(String, String)>>,
) -> Result<Response> {
    let group = TargetGroup::find(&request, &name).await?;
    let mut frame = request.frame(group.section(), format!("Reset {name}"));
    let form = ResetForm::read(&submitted);
    let planned = plan(&request, &group, &form).await;
    let change = planned.unwrap_or_else(|reason| {
        frame.notice = Some(Notice {
            is_success: false,
            text: reason,
        });
        None
    });
    let page = Page {
        frame,
        group,
        form,
        change,
    };
    render(&request, &page)
}

/// Plans the reset; `None` until a target has been selected.
///
/// # Errors
/// Returns a message for the user.
async fn plan(
    request: &PageRequest,
    group: &TargetGroup,
    form: &ResetForm,
) -> Result<Option<Change>, String> {
    let Some(to) = form.to()? else {
        return Ok(None);
    };
    let admin = request
        .admin()
        .await
        .map_err(|_| "No broker is reachable.")?;
    let goal = match to {
        FormTarget::At(position) => ResetTarget::At(position),
        FormTarget::Group(other) => ResetTarget::SameAs(other_group(&admin, &other).await?),
    };
    let selected_partitions = selected_partitions(&admin, group, form, &goal).await;
    let planned = reset::plan(
        &admin,
        &selected_partitions.map_err(error_message)?,
        &group.offsets,
        &goal,
    )
    .await;
    let plan = planned.map_err(error_message)?;
    if plan.is_empty() {
        return Err("There are no offsets to change: select other topics.".to_owned());
    }
    Ok(Some(Change {
        plan,
        is_queue: group.is_queue(),
    }))
}

fn error_message(error: tidelog_client::Error) -> String {
    format!("{error}.")
}

async fn other_group(admin: &Admin, other: &str) -> Result<Offsets, String> {
    let kind = admin
        .describe_group(other)
        .await
        .map_err(error_message)?
        .kind;
    let at = progress(admin, other, &kind).await.map_err(error_message)?;
    match at.is_empty() {
        true => Err(format!("Group {other} has no offsets.")),
        false => Ok(at),
    }
}

/// The partitions to reset: those of the selected topics, or else of all topics of the group or of
/// the source group.
async fn selected_partitions(
    admin: &Admin,
    group: &TargetGroup,
    form: &ResetForm,
    goal: &ResetTarget,
) -> tidelog_client::Result<BTreeSet<TopicPartition>> {
    let is_selected = |topic: &str| form.topics.is_empty() || form.topics.contains(topic);
    let known = match goal {
        ResetTarget::SameAs(offsets) => offsets,
        ResetTarget::At(_) => &group.offsets,
    };
    let selected_partitions = known
        .keys()
        .filter(|topic_partition| is_selected(&topic_partition.topic));
    let mut selected_partitions: BTreeSet<TopicPartition> = selected_partitions.cloned().collect();
    if let ResetTarget::At(Position::At(_) | Position::Ago(_)) = goal {
        let topics: BTreeSet<&str> = selected_partitions
            .iter()
            .map(|topic_partition| &*topic_partition.topic)
            .collect();
        let topics: Vec<String> = topics.into_iter().map(str::to_owned).collect();
        for topic in admin.existing_topics(&topics).await? {
            let partitions = topic.partitions.iter().map(|partition| partition.index);
            selected_partitions
                .extend(partitions.map(|index| TopicPartition::new(&*topic.name, index)));
        }
    }
    Ok(selected_partitions)
}

#[derive(Deserialize)]
struct PlanForm {
    plan: String,
}

async fn change(
    request: PageRequest,
    Path(name): Path<String>,
    Form(submitted): Form<PlanForm>,
) -> Result<Response> {
    let rejected = || PageError::Rejected("No offsets were submitted.".to_owned());
    let (offsets, shown_from) = read(&submitted.plan).ok_or_else(rejected)?;
    let group = TargetGroup::find(&request, &name).await?;
    let admin = request.admin().await?;
    let (partitions, goal) = (
        offsets.keys().cloned().collect(),
        ResetTarget::SameAs(offsets.clone()),
    );
    let (plan, is_queue) = (
        reset::plan(&admin, &partitions, &group.offsets, &goal).await?,
        group.is_queue(),
    );
    let is_outdated = offsets.iter().any(|(key, to)| {
        let shown_from = shown_from.get(key).copied();
        (plan.get(key)).is_none_or(|step| step.to < *to || step.exceeds(shown_from, is_queue))
    });
    if is_outdated {
        let mut frame = request.frame(group.section(), format!("Reset {name}"));
        frame.notice = Some(Notice {
            is_success: false,
            text:
                "Nothing was changed: the group or its topics have changed since the preview. This \
                   is the new preview."
                    .to_owned(),
        });
        let (form, change) = (ResetForm::read(&[]), Some(Change { plan, is_queue }));
        return render(
            &request,
            &Page {
                frame,
                group,
                form,
                change,
            },
        );
    }
    let done = reset::execute(&admin, &name, &group.description.kind, &offsets).await;
    let partitions = counted(offsets.len(), "partition");
    let text = format!("Reset the offsets of {name} in {partitions}.");
    Ok(group.respond(&request, done, (&group.url(), text)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn change(steps: &[(Option<i64>, i64)]) -> Change {
        let steps = steps.iter().enumerate().map(|(partition, &(from, to))| {
            let topic_partition = TopicPartition::new("orders", partition as i32);
            (
                topic_partition,
                OffsetChange {
                    from,
                    to,
                    first: 0,
                    end: 2_010,
                },
            )
        });
        Change {
            plan: steps.collect(),
            is_queue: false,
        }
    }

    #[test]
    fn a_change_describes_its_effect_on_records() {
        let change = change(&[
            (Some(2_000), 500),
            (Some(5), 7),
            (Some(4), 4),
            (None, 2_000),
        ]);
        let effects = change.rows().map(|(_, step)| change.effect(step));
        let expected = [
            "up to 1,500 records read again",
            "up to 2 records skipped",
            "unchanged",
            "up to 10 records read again and up to 2,000 records skipped",
        ];
        assert_eq!(effects.collect::<Vec<_>>(), expected);
        let summary =
            "Up to 1,510 records read again and up to 2,002 records skipped, in 3 partitions.";
        assert_eq!(change.summary(), summary);
    }

    #[test]
    fn the_previewed_plan_round_trips_through_the_form() {
        let change = change(&[(Some(2_000), 500), (None, 7)]);
        let offsets = change
            .plan
            .iter()
            .map(|(topic_partition, step)| (topic_partition.clone(), step.to));
        let from = Offsets::from([(TopicPartition::new("orders", 0), 2_000)]);
        assert_eq!(read(&change.text()), Some((offsets.collect(), from)));
        for wrong in [
            "orders",
            "orders 0",
            "orders x 1 1",
            "orders 0 -1 1",
            "orders 0 1 2 3",
        ] {
            assert_eq!(read(wrong), None, "{wrong}");
        }
    }
}

//! Resets a group's offsets: previews the change in each partition, then applies exactly that
//! change.

mod form;

use super::TargetGroup;
use crate::console::format::counted;
use crate::console::{
    Confirmation, Console, Frame, Notice, PageError, PageRequest, Result, refusal, render,
};
use askama::Template;
use axum::Router;
use axum::extract::{Form, Path, Query};
use axum::response::Response;
use axum::routing::get;
use form::{FormTarget, ResetForm};
use serde::Deserialize;
use std::collections::BTreeSet;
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
    effects: tidelog_ops::plan::Plan,
    is_queue: bool,
}

impl Change {
    async fn of(admin: &Admin, group: &TargetGroup, plan: Plan) -> Result<Change, String> {
        let effects = tidelog_ops::plan::group::reset(admin, &group.description, &plan).await;
        Ok(Change {
            effects: effects.map_err(refusal)?,
            plan,
            is_queue: group.is_queue(),
        })
    }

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

    fn is_noop(&self) -> bool {
        self.plan.values().all(|step| step.from == Some(step.to))
    }

    /// The new offsets as the form submits them, one partition per line.
    fn text(&self) -> String {
        let line = |(key, step): (&TopicPartition, &OffsetChange)| {
            format!("{} {} {}\n", key.topic, key.partition, step.to)
        };
        self.plan.iter().map(line).collect()
    }
}

/// Parses the output of [`Change::text`].
fn read(text: &str) -> Option<Offsets> {
    let offset = |line: &str| {
        let [topic, partition, offset] = line.split_whitespace().collect::<Vec<_>>()[..] else {
            return None;
        };
        Some((
            TopicPartition::new(topic, partition.parse().ok()?),
            offset.parse().ok().filter(|it| *it >= 0)?,
        ))
    };
    text.lines()
        .map(offset)
        .collect::<Option<Offsets>>()
        .filter(|all| !all.is_empty())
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
    Change::of(&admin, group, plan).await.map(Some)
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
    offsets: String,
    #[serde(flatten)]
    confirmation: Confirmation,
}

async fn change(
    request: PageRequest,
    Path(name): Path<String>,
    Form(submitted): Form<PlanForm>,
) -> Result<Response> {
    let rejected = || PageError::Rejected("No offsets were submitted.".to_owned());
    let offsets = read(&submitted.offsets).ok_or_else(rejected)?;
    let group = TargetGroup::find(&request, &name).await?;
    let admin = request.admin().await?;
    let (partitions, goal) = (
        offsets.keys().cloned().collect(),
        ResetTarget::SameAs(offsets.clone()),
    );
    let plan = reset::plan(&admin, &partitions, &group.offsets, &goal).await?;
    let change = match Change::of(&admin, &group, plan).await {
        Ok(change) => change,
        Err(reason) => return Ok(request.redirect_failure(&group.url(), reason)),
    };
    if let Err(text) = submitted.confirmation.check_plan(&change.effects, &name) {
        let mut frame = request.frame(group.section(), format!("Reset {name}"));
        frame.notice = Some(Notice {
            is_success: false,
            text,
        });
        let (form, change) = (ResetForm::read(&[]), Some(change));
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
    let offsets: Offsets = change
        .plan
        .into_iter()
        .map(|(key, step)| (key, step.to))
        .collect();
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
            effects: tidelog_ops::plan::Plan::new(()),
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
    }

    #[test]
    fn the_previewed_plan_round_trips_through_the_form() {
        let change = change(&[(Some(2_000), 500), (None, 7)]);
        let offsets = change
            .plan
            .iter()
            .map(|(topic_partition, step)| (topic_partition.clone(), step.to));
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

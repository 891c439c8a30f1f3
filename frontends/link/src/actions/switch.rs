//! Begins a promotion or a failover. The controller and the partitions' leaders finish it.

use super::plan::{Call, Plan, Selected};
use super::seal;
use crate::check::{access, omitted_groups, omitted_schemas};
use crate::context::find_mirror;
use crate::coverage::paused;
use crate::error::{Error, Result, ensure};
use crate::peer::{LATEST, Peer, Topology, partitions};
use crate::promotion::{record_fence, seal_request};
use crate::standby::{protected_marks, saved};
use crate::sync::deleted_records::deleted_records;
use crate::sync::selection::{Unmirrored, unmirrored};
use crate::sync::{acls, offsets};
use kafka_protocol::messages::DescribeClusterRequest;
use std::collections::BTreeSet;
use std::time::Duration;
use tidelog_client::{AclBindingFilter, Destination, ErrorCode, NewTopic, Operation};
use tidelog_proto_link::{
    Coverage, Failure, Fence, Link, LinkRequest, Mirror, MirrorState, Missing, Promotion, Scope,
};
use tidelog_values::clock::now_ms;
use tokio::time::timeout;

/// The most missing resources that an error message names.
const NAMED_MAX: usize = 3;
/// A failover counts a source as lost if it has not responded within this time.
const SOURCE_WAIT: Duration = Duration::from_secs(8);
/// The empty topic whose mirror stores the promotion of a standby that has no other mirror.
const PLACEHOLDER_TOPIC: &str = "tidelog-promotion";

/// The plan for the selected topics, without those that the switch of a whole link leaves read-only:
/// the ones that the source has deleted, and with `skips_stopped` all stopped ones.
async fn begin(call: &Call<'_>, link: &Link, skips_stopped: bool) -> Result<(Plan, Selected)> {
    let named = &call.request.topics;
    ensure!(
        named.is_empty() || !link.is_standby(),
        "link {} copies everything, so it cannot switch single topics",
        link.name
    );
    let mut selected = call.selected(link).await?;
    let mut plan = Plan {
        topics: std::mem::take(&mut selected.topics),
        missing: selected.coverage.missing.clone(),
        ..Plan::default()
    };
    if !named.is_empty() {
        (plan.missing).retain(|it| it.scope() == Scope::Topics && named.contains(&it.name));
        return Ok((plan, selected));
    }
    plan.topics.retain(|topic| {
        let (mirror, name) = (&topic.mirror, &topic.mirror.topic);
        let is_left = mirror.is_source_deleted || (skips_stopped && mirror.failure() != Failure::None);
        if is_left {
            plan.warnings.insert(format!(
                "topic {name} is {}, and stays read-only; delete it, or make it writable with `tidelog link failover {} --topic {name}`",
                mirror.state_name(),
                link.name
            ));
        }
        !is_left
    });
    Ok((plan, selected))
}

/// Replaces the controller's findings of unmirrored topics with the present ones, because an operator
/// may have just removed their cause. Fails unless the promotion would leave nothing behind, or is forced.
fn check_missing(call: &Call<'_>, found: &Unmirrored, plan: &mut Plan) -> Result<()> {
    let request = call.request;
    if request.topics.is_empty() {
        let is_mirror =
            |name: &String| find_mirror(&call.view, name).is_some_and(|it| it.follows_source());
        let is_new = |name: &String| found.new.iter().any(|it| it.topic == *name);
        // A forced promotion does not wait for a topic that the controller cannot create.
        (plan.missing).retain(|it| {
            it.kind != Missing::TOPIC
                || is_mirror(&it.name)
                || (request.is_forced && is_new(&it.name))
        });
        plan.missing.extend(found.conflicts());
    }
    plan.missing.retain(|item| !item.is_pending);
    if !request.is_forced && !plan.missing.is_empty() {
        let mut items = Vec::from_iter(plan.missing.iter().take(NAMED_MAX).map(Missing::to_string));
        let more = plan.missing.len() - items.len();
        items.extend((more > 0).then(|| format!("and {more} more")));
        return Err(Error::new(format!(
            "the promotion would leave behind what the link has not copied; --allow-partial accepts that. Missing: {}",
            items.join("; ")
        )));
    }
    let is_known = |new: &&Mirror| plan.missing.iter().any(|it| it.name == new.topic);
    match found.new.iter().find(|new| !is_known(new)) {
        // The controller creates it within seconds, so the client should retry.
        Some(new) if request.topics.is_empty() => Err(Error::transient(format!(
            "topic {} is not mirrored yet",
            new.topic
        ))),
        _ => Ok(()),
    }
}

pub async fn promote(call: &Call<'_>) -> Result<Plan> {
    let (context, request, mut link) = (call.context, call.request, call.link()?);
    ensure!(request.timeout_ms > 0, "a promotion needs a timeout");
    let ends_link = request.topics.is_empty();
    let (mut plan, selected) = begin(call, &link, request.is_forced).await?;
    let is_starting = |it: &Mirror| it.follows_source() && it.state() != MirrorState::Promoting;
    let mirrors = || plan.topics.iter().map(|topic| &topic.mirror);
    let is_promoting = mirrors().any(|mirror| mirror.state() == MirrorState::Promoting);
    if !mirrors().any(is_starting) && (is_promoting || !ends_link || link.has_ended) {
        return Ok(plan);
    }
    ensure!(
        !link.is_paused,
        "link {} is paused; resume it first",
        link.name
    );
    for mirror in mirrors().filter(|mirror| is_starting(mirror)) {
        let is_ready = mirror.state() == MirrorState::Mirroring && mirror.is_copying();
        let remedy = match ends_link && mirror.failure() != Failure::None {
            true => "; resync it, or leave it behind with --allow-partial",
            false => "",
        };
        ensure!(
            is_ready,
            "topic {} is {}, and cannot be promoted{remedy}",
            mirror.topic,
            mirror.state_name()
        );
    }
    let unreachable = |error| {
        Error::new(format!(
            "a promotion needs the source, unlike a failover: {error}"
        ))
    };
    let (source, topology) = context.source(&link).await.map_err(unreachable)?;
    call.check_authorizer(&link, &source).await?;
    (plan.missing).retain(|item| item.kind != Missing::RECORDS && item.kind != access::HIDDEN);
    if ends_link {
        plan.missing.extend(access::hidden(&link, &source).await?);
    }
    plan.missing.extend(omitted_groups(&link));
    let deleted = Box::pin(deleted_records(context, &link, (&source, &topology))).await?;
    let is_selected = |item: &Missing| ends_link || request.topics.contains(&item.name);
    plan.missing.extend(deleted.into_iter().filter(is_selected));
    check_missing(call, &unmirrored(context, &link, &topology)?, &mut plan)?;
    plan.warnings.extend(omitted_schemas(&link, &topology)?);
    plan.warnings.extend(selected.warnings);
    if link.is_standby() && !plan.topics.iter().any(|topic| is_starting(&topic.mirror)) {
        return Box::pin(create_placeholder(&source, request.is_dry_run, plan)).await;
    }
    if !link.groups.is_empty() {
        plan.warnings.extend(
            offsets::inexact_groups(context, &link, &source)
                .await
                .unwrap_or_default(),
        );
    }
    let mirrors = plan.topics.iter_mut().map(|topic| &mut topic.mirror);
    let starting = Vec::from_iter(mirrors.filter(|mirror| is_starting(mirror)));
    // Storing the number in the link makes it unique, and excludes a concurrent pause.
    let number = call.view.version + 1;
    let mirrors: Vec<&Mirror> = starting.iter().map(|mirror| &**mirror).collect();
    if link.is_standby() {
        check_standby(&mirrors, &topology)?;
        link.own_marks = protected_marks(context, &link).await?;
    }
    let fence = choose_fence(call, &source, number, &mirrors).await?;
    record_fence(&mut link, fence, &mirrors);
    if fence == Fence::None {
        plan.warnings
            .insert("the source is not fenced; its producers must stay stopped".to_owned());
    }
    plan.link = Some(Link {
        has_ended: link.has_ended || starting.is_empty(),
        last_promotion: number,
        coverage: None,
        ..link
    });
    let deadline_ms = now_ms() + i64::from(request.timeout_ms);
    for mirror in starting {
        mirror.set_state(MirrorState::Promoting);
        mirror.reason.clear();
        mirror.promotion = Some(Promotion {
            number,
            deadline_ms,
            fence: fence.into(),
            ends_link,
            is_forced: request.is_forced,
        });
    }
    Ok(plan)
}

/// Gives the link a topic to mirror, and makes the client retry until the controller has done so.
async fn create_placeholder(source: &Peer, is_dry_run: bool, mut plan: Plan) -> Result<Plan> {
    let topic = NewTopic {
        name: PLACEHOLDER_TOPIC.to_owned(),
        partitions: Some(1),
        ..NewTopic::default()
    };
    if let Err(error) = source.0.create_topic(&topic, is_dry_run).await
        && error.code() != Some(ErrorCode::TOPIC_ALREADY_EXISTS)
    {
        return Err(Error::new(format!(
            "a promotion needs a mirrored topic; create any topic in the source, because the link cannot: {error}"
        )));
    }
    if !is_dry_run {
        return Err(Error::transient(format!(
            "topic {PLACEHOLDER_TOPIC} is not mirrored yet"
        )));
    }
    plan.warnings.insert(format!(
        "the link mirrors no topic, so the promotion creates the empty topic {PLACEHOLDER_TOPIC} in both clusters"
    ));
    Ok(plan)
}

/// The promotion of a whole cluster is stored in its mirrors, and seals the source together with them.
fn check_standby(mirrors: &[&Mirror], source: &Topology) -> Result<()> {
    match mirrors.iter().find(|it| source.source_of(it).is_none()) {
        // The controller deletes the mirror within seconds, so the client should retry.
        Some(mirror) => Err(Error::transient(format!(
            "the source has deleted topic {}, and its mirror still exists",
            mirror.topic
        ))),
        None => Ok(()),
    }
}

/// Also checks that the link may set the fence, because it could not lift it otherwise.
async fn choose_fence(
    call: &Call<'_>,
    source: &Peer,
    number: u64,
    mirrors: &[&Mirror],
) -> Result<Fence> {
    let trial = LinkRequest {
        is_dry_run: true,
        ..seal_request(call.context, &call.request.link, number, mirrors, false)
    };
    match tidelog_ops::link::call(&source.0, &trial).await {
        Ok(_) => return Ok(Fence::Seal),
        Err(error) if error.code() == Some(ErrorCode::UNSUPPORTED_VERSION) => {}
        Err(error) => {
            return Err(Error::new(format!(
                "cannot seal the source: {}",
                Error::from(error)
            )));
        }
    }
    if !call.request.fences_with_acl {
        return Ok(Fence::None);
    }
    let existing = source.0.describe_acls(&AclBindingFilter::default()).await;
    let existing =
        existing.map_err(|error| Error::new(format!("cannot fence the source: {error}")))?;
    let existing = BTreeSet::from_iter(existing);
    for Mirror { topic, .. } in mirrors {
        ensure!(
            !existing.contains(&acls::fence(topic)),
            "the source already denies writes to {topic}; remove that ACL, or promote without a fence"
        );
    }
    let request =
        DescribeClusterRequest::default().with_include_cluster_authorized_operations(true);
    let allowed = source
        .0
        .send_raw(Destination::Any, 0, &request)
        .await?
        .cluster_authorized_operations;
    ensure!(
        allowed >> Operation::Alter.number() & 1 == 1,
        "cannot fence the source: the link lacks Alter on that cluster"
    );
    Ok(Fence::Acl)
}

/// Whether the source still serves any partition that a failover would make writable here.
async fn is_source_serving(call: &Call<'_>, link: &Link, plan: &Plan) -> bool {
    let Ok((source, topology)) = call.context.source(link).await else {
        return false;
    };
    let mut shared = Vec::new();
    for mirror in plan.topics.iter().map(|topic| &topic.mirror) {
        if let Some(topic) = topology
            .source_of(mirror)
            .filter(|_| mirror.follows_source())
        {
            shared.extend(partitions(&mirror.topic, 0..topic.leaders.len()));
        }
    }
    if shared.is_empty() {
        return link.is_standby();
    }
    // A broker that has lost its majority still lists its topics, but it reports no offsets.
    let ends = source.offsets_of(&topology, shared, LATEST).await;
    ends.0.values().any(Result::is_ok)
}

pub async fn fail_over(call: &Call<'_>) -> Result<Plan> {
    if call.request.lifts_seal {
        let reason = match call.request.topics.is_empty() {
            true => "the link has not sealed this whole cluster; name its topics with --topic",
            false => "the link has not sealed all of these topics",
        };
        return seal::lift_by_operator(call).ok_or_else(|| Error::new(reason));
    }
    let mut link = call.link()?;
    let (mut plan, mut selected) = begin(call, &link, false).await?;
    let is_copy = link.is_standby() || plan.topics.iter().any(|it| it.mirror.follows_source());
    if is_copy && !call.request.is_forced {
        let is_serving =
            timeout(SOURCE_WAIT, Box::pin(is_source_serving(call, &link, &plan))).await;
        ensure!(
            is_serving != Ok(true),
            "the source is running, so after a failover both clusters would accept writes, and give the same offsets to different records; `tidelog link promote {}` switches without a loss, and --force fails over regardless",
            link.name
        );
    }
    if !call.request.skips_acls
        && let Some(missing) = Box::pin(access::unenforced_copies(call.context, &link)).await?
    {
        return Err(Error::new(missing.to_string()));
    }
    if link.is_paused && !link.has_ended && call.request.topics.is_empty() {
        plan.missing.push(paused());
        selected.coverage.missing.push(paused());
    }
    if link.is_standby() {
        link.own_marks = protected_marks(call.context, &link).await?;
    }
    for mirror in plan.topics.iter_mut().map(|topic| &mut topic.mirror) {
        if mirror.follows_source() {
            mirror.set_state(MirrorState::Opening);
            mirror.set_failure(Failure::None);
            mirror.reason.clear();
            (mirror.promotion, mirror.is_source_deleted) = (None, false);
            mirror.switched_ms = now_ms();
        } else if let Some(reason) = mirror.read_only_reason() {
            let option = if mirror.is_passive() {
                ""
            } else {
                "--topic and "
            };
            plan.warnings.insert(format!(
                "{reason}; if that cluster is lost, use {option}--lift-seal"
            ));
        }
    }
    plan.warnings
        .extend(link.saved_topics.iter().map(saved::notice));
    if let Some(lag_ms) = selected.coverage.state_lag_ms {
        plan.warnings.insert(format!(
            "changes of definitions, of the queues' progress and of MQTT's sessions in the last {} s may be missing",
            lag_ms.div_ceil(1000)
        ));
    }
    if !link.has_ended {
        plan.warnings.extend(
            selected
                .coverage
                .kept_groups
                .iter()
                .map(|id| offsets::has_local_members(id)),
        );
    }
    plan.warnings.extend(failed_check(&link));
    // The stored list is the one that a repeated request reports.
    let coverage = Coverage {
        state_lag_ms: None,
        is_live: false,
        ..selected.coverage
    };
    plan.link = call.request.topics.is_empty().then_some(Link {
        has_ended: true,
        is_paused: false,
        coverage: Some(coverage),
        ..link
    });
    Ok(plan)
}

/// A check finds more than the link's rounds do, such as records that differ, and may find it earlier.
fn failed_check(link: &Link) -> Option<String> {
    let check = link.last_check.as_ref()?;
    let (problem, age_ms) = (check.problems.first()?, now_ms() - check.checked_ms);
    Some(format!(
        "the last check failed {} s ago (finding 1 of {}: {problem}); `tidelog link describe {}` shows its result",
        age_ms.max(0) / 1000,
        check.problem_count,
        link.name
    ))
}

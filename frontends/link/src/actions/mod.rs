//! Handles requests. Each action returns a [`Plan`], which is stored unless the request is a dry run.
//! Repeating a request has no further effect, so that clients can retry it.

mod definition;
mod plan;
mod resync;
mod reverse;
mod seal;
mod switch;

use crate::context::{Context, find_link, mirrors_of};
use crate::coverage::{self, Due, bounded, printable};
use crate::error::{Error, Result};
use crate::standby::export;
use crate::{check, status};
use futures_util::future::BoxFuture;
use plan::{Call, Plan};
use tidelog_proto_link::{Action, CheckResult, LinkRequest, LinkResponse, Warning};
use tidelog_values::clock::now_ms;

pub async fn respond(context: &Context, request: &LinkRequest) -> Result<LinkResponse> {
    let (name, action) = (&request.link, request.action());
    match action {
        Action::DescribeLocal => return Ok(status::local(context, name, &request.topics)),
        Action::ExportProgress => return Box::pin(export::progress(context, request)).await,
        _ => context.host.catch_up().await?,
    }
    match action {
        Action::ExportDefinitions => return Box::pin(export::definitions(context, request)).await,
        Action::ExportKeyed => return export::keyed(context, request).await,
        Action::ImportProgress => return Box::pin(export::import_progress(context, request)).await,
        _ => {}
    }
    let call = &Call {
        context,
        request,
        view: context.host.view(),
    };
    let ready = |plan| Box::pin(std::future::ready(plan));
    let plan: BoxFuture<'_, Result<Plan>> = match action {
        Action::Check => {
            return Box::pin(check::check(context, &call.link()?, request.skips_acls)).await;
        }
        Action::ListDifferences => {
            return Ok(Box::pin(check::differences::list(context, &call.link()?)).await);
        }
        Action::RecordCheck => Box::pin(record_check(call)),
        Action::Compare => return Box::pin(compare(call)).await,
        Action::Create | Action::Alter => Box::pin(definition::define(call)),
        Action::Pause => ready(definition::pause(call)),
        Action::Resume => ready(definition::resume(call)),
        Action::Delete => Box::pin(definition::delete(call)),
        Action::Promote => Box::pin(switch::promote(call)),
        Action::Failover => Box::pin(switch::fail_over(call)),
        Action::Reverse => Box::pin(reverse::reverse(call)),
        Action::Resync => Box::pin(resync::resync(call)),
        Action::Seal => ready(seal::seal(call)),
        _ => {
            if !name.is_empty() {
                call.link()?;
            }
            return Ok(status::gather(context, name, request.topics.clone()).await);
        }
    };
    let mut plan = plan.await?;
    if !request.is_dry_run {
        call.store(&mut plan).await?;
    }
    let stored = find_link(&context.host.view(), name).map(|link| (**link).clone());
    let link = plan.link.filter(|_| request.is_dry_run).or(stored);
    Ok(LinkResponse {
        cluster_id: call.view.cluster_id.clone(),
        is_held: call.view.is_held,
        links: link.into_iter().collect(),
        topics: plan.topics,
        missing: bounded(plan.missing),
        warnings: plan
            .warnings
            .into_iter()
            .map(|text| Warning {
                link: name.clone(),
                text,
            })
            .collect(),
        ..LinkResponse::default()
    })
}

async fn record_check(call: &Call<'_>) -> Result<Plan> {
    let mut link = call.link()?;
    // The controller's rounds store its findings only after a delay. If it stopped meanwhile, a failover
    // would report an older state than the check has seen.
    if call.context.host.is_controller() && !call.request.is_dry_run {
        coverage::store(call.context, &link.name, Due::AnyChange).await?;
    }
    link.last_check = call.request.check.as_ref().map(|check| {
        let problems = check.problems.iter().take(CheckResult::PROBLEMS_MAX);
        CheckResult {
            checked_ms: now_ms(),
            problems: problems.map(|text| printable(text)).collect(),
            ..*check
        }
    });
    Ok(Plan {
        link: Some(link),
        ..Plan::default()
    })
}

async fn compare(call: &Call<'_>) -> Result<LinkResponse> {
    let (link, request) = (call.link()?, call.request);
    let mirrors = mirrors_of(&call.view, &link);
    let mirror = (mirrors.into_iter()).find(|it| request.topics.first() == Some(&it.topic));
    let (mirror, range) = (mirror.zip(request.range))
        .ok_or_else(|| Error::new("the request names no partition of the link"))?;
    // A leader may have moved, or retention may have deleted the next records.
    let comparison = check::records::compare(call.context, (&link, mirror), range).await;
    Ok(LinkResponse {
        comparison: Some(comparison.map_err(|error| Error::transient(error.message))?),
        ..LinkResponse::default()
    })
}

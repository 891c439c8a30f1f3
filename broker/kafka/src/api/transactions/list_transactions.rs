//! ListTransactions (versions 0 to 2; KIP-664, KIP-1152): lists the transactional ids that this
//! broker coordinates.

use crate::api::context::RequestContext;
use crate::wire::layout::{INT64, INT64S, Layout, STRING, STRINGS, Shape, shape};
use crate::wire::text::text;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::list_transactions_response::TransactionState;
use kafka_protocol::messages::{
    ListTransactionsRequest, ListTransactionsResponse, ProducerId, TransactionalId,
};
use std::collections::{BTreeSet, HashSet};
use tidelog_broker_coordinator::Unavailable;
use tidelog_broker_coordinator::transaction::{Filters, Request, Response};
use tidelog_broker_metadata::acl::{Operation, ResourceType};
use tidelog_broker_metadata::re2::{self, Names};

/// The valid state filters. The last two states never occur.
const STATES: [&str; 8] = [
    "Empty",
    "Ongoing",
    "PrepareCommit",
    "PrepareAbort",
    "CompleteCommit",
    "CompleteAbort",
    "Dead",
    "PrepareEpochFence",
];

impl Layout for ListTransactionsRequest {
    const LAYOUT: Shape = shape(0, &[STRINGS, INT64S, INT64.since(1), STRING.since(2)]);
}

pub async fn handle(
    context: &RequestContext,
    request: ListTransactionsRequest,
    _version: i16,
) -> ListTransactionsResponse {
    let (known, unknown): (Vec<_>, Vec<_>) = request
        .state_filters
        .into_iter()
        .partition(|state| STATES.contains(&state.as_str()));
    let response = ListTransactionsResponse::default();
    if known.is_empty() && !unknown.is_empty() {
        return response.with_unknown_state_filters(unknown);
    }
    // Shards copy their filters and search them linearly, so they get only short ones.
    let states: BTreeSet<&str> = known.iter().map(|state| state.as_str()).collect();
    let producer_ids: HashSet<ProducerId> = request.producer_id_filters.into_iter().collect();
    let filters = Filters {
        states: states.into_iter().map(str::to_owned).collect(),
        producer_ids: Vec::new(),
        duration_ms: Some(request.duration_filter).filter(|ms| *ms >= 0),
    };
    let response = response.with_unknown_state_filters(unknown);
    let pattern = match pattern(request.transactional_id_pattern.as_deref()) {
        Ok(pattern) => pattern,
        Err(error) => return response.with_error_code(error.code()),
    };
    match list(context, filters).await {
        Ok(mut states) => {
            let can_describe = |id: &str| {
                context.is_authorized_unaudited(
                    Operation::Describe,
                    ResourceType::TransactionalId,
                    id,
                )
            };
            states.retain(|s| producer_ids.is_empty() || producer_ids.contains(&s.producer_id));
            states.retain(|s| can_describe(&s.transactional_id));
            if let Some(pattern) = pattern {
                states.retain(|s| pattern.is_match(&s.transactional_id));
            }
            response.with_transaction_states(states)
        }
        Err(error) => response.with_error_code(error.code()),
    }
}

/// Compiles the pattern, which must match the whole id.
fn pattern(source: Option<&str>) -> Result<Option<regex::Regex>, ResponseError> {
    let Some(source) = source.filter(|p| !p.is_empty()) else {
        return Ok(None);
    };
    re2::compile(source, Names::Unicode)
        .map(Some)
        .map_err(|_| ResponseError::InvalidRegularExpression)
}

async fn list(
    context: &RequestContext,
    filters: Filters,
) -> Result<Vec<TransactionState>, ResponseError> {
    let transactions = &context.broker.transactions;
    let led = transactions
        .wait_for_active_partitions()
        .await
        .map_err(Unavailable::error)?;
    let mut states = Vec::new();
    for partition in led {
        let request = Request::List(filters.clone());
        match transactions.call_partition(partition, request).await {
            Ok(Response::Listed(listed)) => states.extend(listed.into_iter().map(|t| {
                TransactionState::default()
                    .with_transactional_id(TransactionalId(text(t.id)))
                    .with_producer_id(ProducerId(t.identity.0))
                    .with_transaction_state(text(t.state))
            })),
            Ok(_) => return Err(ResponseError::UnknownServerError),
            // This broker no longer leads the shard. Its new coordinator lists its transactions.
            Err(_) => {}
        }
    }
    Ok(states)
}

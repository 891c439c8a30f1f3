//! Serves the requests of a standby's controller: for the state of this cluster, and to write the
//! progress of queues.

use crate::context::{Context, Listing, blocking};
use crate::error::{Error, Result};
use futures_util::future::join_all;
use std::sync::Arc;
use tidelog_proto_link::{Definition, DefinitionsPage, LinkRequest, LinkResponse, digest};

/// A response ends with the entry that takes it past this size.
const PAGE_BYTES: usize = 4 << 20;
/// A standby can finish reading a list while another one asks for the next.
const LISTINGS_MAX: usize = 2;

/// The definitions in the current metadata.
pub async fn listing(context: &Context) -> Result<Listing> {
    let newest = context.listings.lock().front().cloned();
    if let Some(newest) = newest.filter(|it| it.0.version == context.host.metadata_version()) {
        return Ok(newest);
    }
    let (host, listings) = (context.host.clone(), context.listings.clone());
    // The list is kept even if the request has timed out meanwhile.
    blocking(move || {
        let definitions = host.definitions();
        let parts = (definitions.all.iter())
            .flat_map(|it| [it.kind().name().as_bytes(), it.name.as_bytes(), &it.value]);
        let digest = digest(parts);
        let listing = Arc::new((definitions, digest));
        let mut listings = listings.lock();
        listings.retain(|other| other.1 != digest);
        listings.push_front(listing.clone());
        listings.truncate(LISTINGS_MAX);
        listing
    })
    .await
}

fn page_of(all: impl Iterator<Item = Definition>, from: u64, page: &mut DefinitionsPage) {
    let mut bytes = 0;
    for definition in all.skip(from as usize) {
        page.has_more = bytes >= PAGE_BYTES;
        if page.has_more {
            return;
        }
        bytes += definition.name.len() + definition.value.len();
        page.definitions.push(definition);
    }
}

pub async fn definitions(context: &Context, request: &LinkRequest) -> Result<LinkResponse> {
    let (host, wanted) = (
        &context.host,
        request.definitions.clone().unwrap_or_default(),
    );
    let view = host.view();
    let mut page = DefinitionsPage {
        secret_key_mark: host.secret_key_mark(),
        ..DefinitionsPage::default()
    };
    if !wanted.absent_topics.is_empty() {
        page.deleted_topics = wanted.absent_topics;
        page.deleted_topics.retain(|name| host.was_deleted(name));
    } else if let Some(cluster_id) = wanted.marks_of {
        if !cluster_id.is_empty() {
            let own = &listing(context).await?.0;
            let marks = Definition::of_marks(&own.marks).filter(|_| own.copied_from == cluster_id);
            page_of(marks, wanted.from, &mut page);
        }
    } else {
        let listing = match wanted.from {
            0 => Some(listing(context).await?),
            _ => context
                .listings
                .lock()
                .iter()
                .find(|it| it.1 == wanted.digest)
                .cloned(),
        };
        let listing = listing
            .ok_or_else(|| Error::new("the definitions have changed while they were read"))?;
        (page.digest, page.uses_secret_key) = (listing.1, listing.0.uses_secret_key);
        if wanted.from > 0 || wanted.digest != page.digest {
            let rest = listing
                .0
                .all
                .get(wanted.from as usize..)
                .unwrap_or_default();
            page_of(rest.iter().cloned(), 0, &mut page);
        }
    }
    Ok(LinkResponse {
        cluster_id: view.cluster_id,
        definitions: Some(page),
        ..LinkResponse::default()
    })
}

pub async fn progress(context: &Context, request: &LinkRequest) -> Result<LinkResponse> {
    let (host, named) = (context.host.clone(), request.progress.clone());
    let progress = blocking(move || {
        if named.is_empty() {
            return host.list_progress();
        }
        let (mut found, mut bytes) = (Vec::new(), 0);
        for listed in named {
            let progress = host.export_progress(listed);
            bytes += progress.state.as_ref().map_or(0, |state| state.len());
            found.push(progress);
            if bytes >= PAGE_BYTES {
                break;
            }
        }
        found
    });
    Ok(LinkResponse {
        progress: progress.await?,
        ..LinkResponse::default()
    })
}

pub async fn import_progress(context: &Context, request: &LinkRequest) -> Result<LinkResponse> {
    let mut imports = Vec::new();
    for progress in &request.progress {
        imports.push(context.host.import_progress(progress.clone()));
    }
    for result in join_all(imports).await {
        result?;
    }
    Ok(LinkResponse::default())
}

pub async fn keyed(context: &Context, request: &LinkRequest) -> Result<LinkResponse> {
    let page = context.host.read_keyed(request.keyed.unwrap_or_default());
    Ok(LinkResponse {
        keyed: Some(page.await?),
        ..LinkResponse::default()
    })
}

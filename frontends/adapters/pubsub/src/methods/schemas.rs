//! The methods of `SchemaService`. A schema is stored as a stream without messages, whose entry in
//! the catalog has the revisions.

use super::topics;
use crate::call::Call;
use crate::entries::{self, UPDATE_ATTEMPTS_MAX, full_name, resource, stored};
use crate::name::{self, Collection::Schemas, Name};
use crate::schema::{self, Revision, Revisions};
use crate::status::{Result, invalid, require};
use crate::wire::{
    CreateSchemaRequest, Empty, ListRequest, NameRequest, RevisionRequest, Schema, SchemaPage,
    SchemaRequest, SchemaView, SchemaViewRequest, ValidateMessageRequest, timestamp,
};
use prost::Message as _;
use std::sync::Arc;
use tidelog_messaging::catalog::Queue;
use tidelog_values::clock::now_ms;

/// Parses `NAME` or `NAME@REVISION` into the schema's name and the id of the revision.
fn parse(text: &str) -> Result<(Name<'_>, Option<&str>)> {
    let (name, id) = text
        .split_once('@')
        .map_or((text, None), |(name, id)| (name, Some(id)));
    Ok((Schemas.parse(name)?, id))
}

async fn find(call: &Call, name: Name<'_>) -> Result<(Arc<Queue>, Revisions)> {
    let entry = call.entry(name).await?;
    let revisions = resource(&entry, name)?;
    Ok((entry, revisions))
}

fn shown(
    name: String,
    schema: &Revisions,
    revision: &Revision,
    view: SchemaView,
) -> Result<Schema> {
    Ok(Schema {
        name,
        r#type: schema.kind,
        definition: match view {
            SchemaView::Full => revision.definition()?,
            _ => String::new(),
        },
        revision_id: revision.id.clone(),
        revision_create_time: Some(timestamp(revision.created_ms)),
    })
}

/// Describes the newest revision, under the name that addresses that revision.
fn shown_newest(name: Name, schema: &Revisions) -> Result<Schema> {
    let newest = schema.get(None)?;
    shown(
        format!("{name}@{}", newest.id),
        schema,
        newest,
        SchemaView::Full,
    )
}

/// Stores the revisions in the schema's entry. Returns `false` if the entry has changed in the
/// meantime.
async fn replace(call: &Call, name: Name<'_>, entry: &Queue, schema: &Revisions) -> Result<bool> {
    call.replace(
        name,
        entry,
        entry.definition.settings.clone(),
        schema.encode_to_vec(),
    )
    .await
}

pub async fn create(call: &Call, request: CreateSchemaRequest) -> Result<Schema> {
    let text = full_name(name::project(&request.parent)?, Schemas, &request.schema_id);
    let (name, new) = (Schemas.parse(&text)?, request.schema.unwrap_or_default());
    call.parse_schema(&new).await?;
    let mut schema = Revisions::new(name.id, new.r#type());
    call.account
        .work(|| schema.add(&new.definition, now_ms()))
        .await?;
    call.ensure_project(name.project).await?;
    call.create(
        name,
        name.project,
        topics::definition(),
        schema.encode_to_vec(),
    )
    .await?;
    shown(text, &schema, schema.get(None)?, SchemaView::Full)
}

pub async fn get(call: &Call, request: SchemaViewRequest) -> Result<Schema> {
    let (name, id) = parse(&request.name)?;
    let (_, schema) = find(call, name).await?;
    let view = match request.view() {
        SchemaView::Unspecified => SchemaView::Full,
        view => view,
    };
    shown(request.name.clone(), &schema, schema.get(id)?, view)
}

fn paging(request: &SchemaViewRequest) -> ListRequest {
    ListRequest {
        parent: request.name.clone(),
        page_size: request.page_size,
        page_token: request.page_token.clone(),
    }
}

pub async fn list(call: &Call, request: SchemaViewRequest) -> Result<SchemaPage> {
    let (project, paging) = (name::project(&request.name)?, paging(&request));
    let all = call.entries(project, &paging).await?;
    let page = || {
        let mut all = all.iter().filter_map(|entry| {
            let schema: Revisions = stored(entry, Schemas)?;
            let name = full_name(project, Schemas, &schema.name);
            let newest = shown(name, &schema, schema.all.last()?, request.view());
            Some((&*entry.definition.name, newest.ok()?))
        });
        entries::page(&paging, &mut all)
    };
    let (schemas, next_page_token) = call.account.work(page).await?;
    Ok(SchemaPage {
        schemas,
        next_page_token,
    })
}

/// Lists the revisions of a schema, the newest first.
pub async fn list_revisions(call: &Call, request: SchemaViewRequest) -> Result<SchemaPage> {
    let (name, paging) = (Schemas.parse(&request.name)?, paging(&request));
    let (_, schema) = find(call, name).await?;
    let last = paging.page_token.strip_prefix("at").unwrap_or_default();
    let page = || {
        let mut all = Vec::new();
        for revision in schema.between("", last) {
            let shown = shown(
                format!("{name}@{}", revision.id),
                &schema,
                revision,
                request.view(),
            )?;
            all.push((format!("at{}", revision.id), shown));
        }
        entries::page(
            &paging,
            &mut all.iter().map(|(key, each)| (&**key, each.clone())),
        )
    };
    let (schemas, next_page_token) = call.account.work(page).await?;
    Ok(SchemaPage {
        schemas,
        next_page_token,
    })
}

pub async fn commit(call: &Call, request: SchemaRequest) -> Result<Schema> {
    let (name, new) = (
        Schemas.parse(&request.name)?,
        request.schema.unwrap_or_default(),
    );
    for _ in 0..UPDATE_ATTEMPTS_MAX {
        let (entry, mut schema) = find(call, name).await?;
        require(
            new.r#type == schema.kind,
            "a revision must have the type of its schema",
        )?;
        let parsed = call.parse_schema(&new).await?;
        let earlier = call
            .candidates((entry.id, &schema), &schema.between("", ""))
            .await?;
        for (id, earlier) in &earlier.all {
            call.account
                .work(|| schema::check_compatible(&parsed.all[0].1, earlier, id))
                .await?;
        }
        call.account
            .work(|| schema.add(&new.definition, now_ms()))
            .await?;
        if replace(call, name, &entry, &schema).await? {
            return shown_newest(name, &schema);
        }
    }
    Err(entries::contended())
}

/// Applies `edit` to the revisions of a schema, and returns the newest revision after the change.
async fn change(
    call: &Call,
    name: Name<'_>,
    edit: &(dyn Fn(&mut Revisions) -> Result<()> + Sync),
) -> Result<Schema> {
    for _ in 0..UPDATE_ATTEMPTS_MAX {
        let (entry, mut schema) = find(call, name).await?;
        call.account.work(|| edit(&mut schema)).await?;
        if replace(call, name, &entry, &schema).await? {
            return shown_newest(name, &schema);
        }
    }
    Err(entries::contended())
}

/// Adds a copy of an earlier revision as the newest. The copy needs no check, because all revisions
/// are compatible with each other.
pub async fn roll_back(call: &Call, request: RevisionRequest) -> Result<Schema> {
    change(call, Schemas.parse(&request.name)?, &|schema| {
        let definition = schema.get(Some(&request.revision_id))?.definition()?;
        schema.add(&definition, now_ms())
    })
    .await
}

pub async fn delete_revision(call: &Call, request: RevisionRequest) -> Result<Schema> {
    let (name, id) = parse(&request.name)?;
    let id = id.unwrap_or(&request.revision_id);
    require(
        !id.is_empty(),
        "the name must end with @ and the id of a revision",
    )?;
    change(call, name, &|schema| schema.remove(id)).await
}

pub async fn delete(call: &Call, request: NameRequest) -> Result<Empty> {
    let name = Schemas.parse(&request.name)?;
    find(call, name).await?;
    call.delete(name).await.map(|()| Empty {})
}

pub async fn validate(call: &Call, request: SchemaRequest) -> Result<Empty> {
    name::project(&request.name)?;
    call.parse_schema(&request.schema.unwrap_or_default())
        .await
        .map(|_| Empty {})
}

pub async fn validate_message(call: &Call, request: ValidateMessageRequest) -> Result<Empty> {
    name::project(&request.parent)?;
    schema::check_encoding(request.encoding())?;
    let candidates = match (&request.schema, &*request.name) {
        (Some(schema), "") => call.parse_schema(schema).await?,
        (None, text) if !text.is_empty() => {
            let (name, id) = parse(text)?;
            let (entry, schema) = find(call, name).await?;
            call.candidates((entry.id, &schema), &[schema.get(id)?])
                .await?
        }
        _ => return Err(invalid("the request must have either a name or a schema")),
    };
    let bodies = [&request.message[..]];
    candidates
        .matches(&call.account, request.encoding(), &bodies)
        .await?;
    Ok(Empty {})
}

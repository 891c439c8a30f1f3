//! Gives a request about a queue to a dry run, instead of carrying it out.

use super::{
    Alteration, REQUEST_BYTES_MAX, alteration_of, check_same, client_in, conditions_of,
    definition_of, invalid, locate, rejection, seek_target,
};
use crate::api::context::RequestContext;
use bytes::Bytes;
use kafka_protocol::protocol::Decodable as _;
use std::collections::BTreeMap;
use tidelog_broker_metadata::api_error::ApiError;
use tidelog_messaging::{DryRun, MessageChange, Messaging};
use tidelog_proto_kafka::catalog_queues::{
    ALTER, CREATE, DELETE, PURGE, PURGE_WITH_DEAD_LETTERS, QueueRequest, SEEK,
};

/// Returns the present ID of the queue, or 0 if there is none.
pub async fn run(
    context: &RequestContext,
    core: &dyn Messaging,
    run: &mut dyn DryRun,
    mut field: Bytes,
) -> Result<u64, ApiError> {
    if field.len() > REQUEST_BYTES_MAX {
        return Err(invalid(format!(
            "the request may have at most {REQUEST_BYTES_MAX} bytes"
        )));
    }
    let request = QueueRequest::decode(&mut field, 0).map_err(|e| invalid(e.to_string()))?;
    let image = context.broker.cluster.metadata.load_full();
    let (namespace, name) = locate(&image.catalog, &request.name);
    let client = &client_in(context, namespace);
    if request.action == CREATE {
        let definition = definition_of(context, client, name.clone(), &request)?;
        run.create_queue(client, &definition, BTreeMap::new())
            .map_err(rejection)?;
        return match image.catalog.queue(&client.namespace, &name) {
            Some(existing) => check_same(&existing.definition, &definition).map(|()| existing.id.0),
            None => Ok(0),
        };
    }
    let queue = core.queue(client, &name).await.map_err(rejection)?;
    let planned = match request.action {
        ALTER => match alteration_of(context, &queue, &request)? {
            Alteration::Settings(settings) => run.alter_queue(client, &name, &settings),
            Alteration::Attributes(attributes) => {
                run.set_queue_attributes(client, &name, attributes)
            }
        },
        DELETE => run.delete_queue(client, &name, conditions_of(&request)),
        PURGE | PURGE_WITH_DEAD_LETTERS => {
            let includes_dead_letters = request.action == PURGE_WITH_DEAD_LETTERS;
            run.change_messages(
                client,
                &name,
                MessageChange::Purge {
                    includes_dead_letters,
                },
            );
            Ok(())
        }
        SEEK => {
            let target = seek_target(&image.catalog, client, &request)?;
            run.change_messages(client, &name, MessageChange::Seek(target));
            Ok(())
        }
        action => return Err(invalid(format!("queue action {action} has no plan"))),
    };
    planned.map(|()| queue.id.0).map_err(rejection)
}

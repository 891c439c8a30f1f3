//! The methods that declare, bind and delete queues and exchanges.

use super::{Channel, Result};
use crate::arguments::{ExchangeDeclaration, QueueDeclaration, QueueType};
use crate::codec::method::{
    ExchangeBind, ExchangeBindOk, ExchangeDeclare, ExchangeDeclareOk, ExchangeDelete,
    ExchangeDeleteOk, ExchangeUnbind, ExchangeUnbindOk, QueueBind, QueueBindOk, QueueDeclare,
    QueueDeclareOk, QueueDelete, QueueDeleteOk, QueuePurge, QueuePurgeOk, QueueUnbind,
    QueueUnbindOk,
};
use crate::context::Context;
use crate::error::{Code, Exception, resource};
use crate::reply_to::{Address, PSEUDO_QUEUE};
use std::sync::Arc;
use tidelog_messaging::catalog::{Binding, Destination, Kind, Queue, Storage};
use tidelog_messaging::{DeleteConditions, Error, QueueCounts, Table};

const RESERVED_PREFIX: &str = "amq.";

impl Channel {
    pub(super) async fn declare_exchange(&mut self, method: ExchangeDeclare) -> Result {
        let context = &*self.context;
        let (core, client) = (&context.core, &context.client);
        let declaration = ExchangeDeclaration {
            name: exchange_name(&method.exchange)?,
            kind: method.kind,
            durable: method.durable,
            auto_delete: method.auto_delete,
            internal: method.internal,
            arguments: method.arguments,
        };
        let name = &declaration.name;
        let existing = if method.passive || name.starts_with(RESERVED_PREFIX) {
            let found = core.exchange(client, name).await;
            Some(found.map_err(|error| not_found(context, error, method.passive))?)
        } else {
            let declared = core
                .declare_exchange(client, declaration.definition(&client.namespace)?)
                .await;
            let declared = declared.map_err(|error| context.exception(error))?;
            (!declared.is_new).then_some(declared.entry)
        };
        if let Some(existing) = existing.filter(|_| !method.passive) {
            declaration.check_equivalent(&existing)?;
        }
        self.respond(method.no_wait, ExchangeDeclareOk {});
        Ok(())
    }

    pub(super) async fn delete_exchange(&mut self, method: ExchangeDelete) -> Result {
        let (context, name) = (&*self.context, exchange_name(&method.exchange)?);
        if name.starts_with(RESERVED_PREFIX) {
            let exchange = resource(Kind::Exchange, &name, &context.client.namespace);
            return Err(
                Code::AccessRefused.because(format!("deletion of system {exchange} not allowed"))
            );
        }
        let deleted = context
            .core
            .delete_exchange(&context.client, &name, method.if_unused)
            .await;
        deleted.map_err(|error| context.exception(error))?;
        self.respond(method.no_wait, ExchangeDeleteOk {});
        Ok(())
    }

    pub(super) async fn bind_exchange(&mut self, method: ExchangeBind) -> Result {
        let destination = Destination::Exchange(exchange_name(&method.destination)?);
        let binding = self.binding(
            &method.source,
            destination,
            method.routing_key,
            method.arguments,
        )?;
        bind(&self.context, binding).await?;
        self.respond(method.no_wait, ExchangeBindOk {});
        Ok(())
    }

    pub(super) async fn unbind_exchange(&mut self, method: ExchangeUnbind) -> Result {
        let destination = Destination::Exchange(exchange_name(&method.destination)?);
        let binding = self.binding(
            &method.source,
            destination,
            method.routing_key,
            method.arguments,
        )?;
        unbind(&self.context, binding).await?;
        self.respond(method.no_wait, ExchangeUnbindOk {});
        Ok(())
    }

    pub(super) async fn bind_queue(&mut self, method: QueueBind) -> Result {
        let (destination, key) = self.bound_queue(&method.queue, method.routing_key)?;
        let binding = self.binding(&method.exchange, destination, key, method.arguments)?;
        bind(&self.context, binding).await?;
        self.respond(method.no_wait, QueueBindOk {});
        Ok(())
    }

    pub(super) async fn unbind_queue(&mut self, method: QueueUnbind) -> Result {
        let (destination, key) = self.bound_queue(&method.queue, method.routing_key)?;
        let binding = self.binding(&method.exchange, destination, key, method.arguments)?;
        unbind(&self.context, binding).await?;
        self.send(QueueUnbindOk {});
        Ok(())
    }

    /// Resolves the queue and the routing key of a binding. If both are empty, both stand for the
    /// name of the last declared queue.
    fn bound_queue(&self, queue: &str, key: String) -> Result<(Destination, String)> {
        let name = self.queue_name(queue)?;
        let key = if queue.is_empty() && key.is_empty() {
            name.clone()
        } else {
            key
        };
        Ok((Destination::Queue(name), key))
    }

    fn binding(
        &self,
        source: &str,
        destination: Destination,
        key: String,
        arguments: Table,
    ) -> Result<Binding> {
        Ok(Binding {
            namespace: self.context.client.namespace.clone(),
            source: exchange_name(source)?,
            destination,
            key,
            arguments,
        })
    }

    pub(super) async fn declare_queue(&mut self, method: QueueDeclare) -> Result {
        let no_wait = method.no_wait;
        if method.queue == PSEUDO_QUEUE || Address::is_name(&method.queue) {
            let declared = declare_replies(&self.context, method.queue).await?;
            self.respond(no_wait, declared);
            return Ok(());
        }
        let (queue, is_empty) = match method.passive {
            true => (self.find_queue(&method.queue).await?, false),
            false => create_queue(&self.context, method).await?,
        };
        let mut counts = QueueCounts::default();
        if !is_empty {
            self.await_earlier().await?;
            let counted = self.context.core.count(&queue, true).await;
            counts = counted.map_err(|error| self.context.exception(error))?;
        }
        let name = &queue.definition.name;
        self.last_queue = Some(name.clone());
        let declared = QueueDeclareOk {
            queue: name.clone(),
            messages: saturated(counts.ready),
            consumers: saturated(counts.consumers),
        };
        self.respond(no_wait, declared);
        Ok(())
    }

    pub(super) async fn purge_queue(&mut self, method: QueuePurge) -> Result {
        let name = self.queue_name(&method.queue)?;
        self.await_earlier().await?;
        let context = &*self.context;
        let purged = context.core.purge(&context.client, &name).await;
        let messages = saturated(purged.map_err(|error| context.exception(error))?);
        self.respond(method.no_wait, QueuePurgeOk { messages });
        Ok(())
    }

    pub(super) async fn delete_queue(&mut self, method: QueueDelete) -> Result {
        let name = self.queue_name(&method.queue)?;
        self.await_earlier().await?;
        let context = &*self.context;
        let conditions = DeleteConditions {
            if_unused: method.if_unused,
            if_empty: method.if_empty,
        };
        let deleted = context
            .core
            .delete_queue(&context.client, &name, conditions)
            .await;
        let messages = saturated(deleted.map_err(|error| context.exception(error))?);
        self.respond(method.no_wait, QueueDeleteOk { messages });
        Ok(())
    }

    fn queue_name(&self, name: &str) -> Result<String> {
        match name {
            "" => self
                .last_queue
                .clone()
                .ok_or_else(|| Code::NotFound.because("no previously declared queue")),
            name => Ok(without_line_breaks(name)),
        }
    }

    pub(super) async fn find_queue(&mut self, name: &str) -> Result<Arc<Queue>> {
        let name = self.queue_name(name)?;
        let context = &*self.context;
        let found = context.core.queue(&context.client, &name).await;
        found.map_err(|error| context.exception(error))
    }
}

/// Creates the queue, or checks that the existing one is equivalent. Returns the queue, and whether
/// it is known to be empty and unused.
async fn create_queue(context: &Context, method: QueueDeclare) -> Result<(Arc<Queue>, bool)> {
    let (core, client) = (&context.core, &context.client);
    let declaration = QueueDeclaration {
        name: without_line_breaks(&method.queue),
        durable: method.durable,
        exclusive: method.exclusive,
        auto_delete: method.auto_delete,
        arguments: method.arguments,
    };
    let default_type = QueueType::default_in(&**core, client);
    let existing = if declaration.name.starts_with(RESERVED_PREFIX) {
        let found = core.queue(client, &declaration.name).await;
        found.map_err(|error| not_found(context, error, false))?
    } else {
        let declared = core
            .declare_queue(
                client,
                declaration.with_default(default_type).definition(client)?,
            )
            .await;
        let declared = declared.map_err(|error| context.exception(error))?;
        if declared.is_new {
            let is_empty = declared.entry.storage != Storage::Adopted;
            return Ok((declared.entry, is_empty));
        }
        declared.entry
    };
    declaration.check_redeclaration(&existing.definition, default_type)?;
    Ok((existing, false))
}

/// Answers the declaration of a direct reply-to name, with which a client checks whether the
/// requester still exists.
async fn declare_replies(context: &Context, queue: String) -> Result<QueueDeclareOk> {
    let exists = match Address::parse(&queue) {
        Some(address) => address.call(&*context.core, None).await,
        None => queue == PSEUDO_QUEUE,
    };
    if !exists {
        let (kind, name) = (Kind::Queue, queue);
        return Err(context.exception(Error::NotFound { kind, name }));
    }
    Ok(QueueDeclareOk {
        queue,
        messages: 0,
        consumers: 1,
    })
}

async fn bind(context: &Context, binding: Binding) -> Result {
    let bound = context.core.bind(&context.client, binding).await;
    bound.map_err(|error| context.exception(error))
}

async fn unbind(context: &Context, binding: Binding) -> Result {
    match context.core.unbind(&context.client, binding).await {
        Ok(()) | Err(Error::NotFound { .. }) => Ok(()),
        Err(error) => Err(context.exception(error)),
    }
}

/// Translates the error of a declaration that may not create its entry, because it is passive or
/// uses the reserved prefix.
fn not_found(context: &Context, error: Error, is_passive: bool) -> Exception {
    match error {
        Error::NotFound { kind, name } if !is_passive && kind != Kind::Namespace => {
            Code::AccessRefused.because(format!(
                "{kind} name '{name}' contains reserved prefix '{RESERVED_PREFIX}*'"
            ))
        }
        error => context.exception(error),
    }
}

fn exchange_name(name: &str) -> Result<String> {
    let name = Some(without_line_breaks(name)).filter(|name| !name.is_empty());
    name.ok_or_else(|| {
        Code::AccessRefused.because("operation not permitted on the default exchange")
    })
}

/// Removes line breaks from a name, as RabbitMQ does.
fn without_line_breaks(name: &str) -> String {
    name.replace(['\r', '\n'], "")
}

fn saturated(count: u64) -> u32 {
    count.try_into().unwrap_or(u32::MAX)
}

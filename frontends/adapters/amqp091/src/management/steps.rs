//! Validates and executes the steps of `tidelog apply`, which have the bodies of this API's requests.

use super::bindings::BindingBody;
use super::definitions;
use super::exchanges::{ExchangeBody, check_not_reserved};
use super::json::{extend, of_table};
use super::policies::{self, PolicyBody};
use super::queues::QueueBody;
use super::request::Call;
use super::response::ApiError;
use super::vhosts::{self, VhostBody};
use crate::arguments::{ExchangeDeclaration, QueueDeclaration, QueueType};
use futures_util::future::BoxFuture;
use serde::de::DeserializeOwned;
use serde_json::json;
use std::sync::Arc;
use tidelog_messaging::amqp_steps::{AmqpSteps, Step, StepKind};
use tidelog_messaging::catalog::{
    Binding, Destination, Exchange, Policy, Protocol, QueueDefinition,
};
use tidelog_messaging::{Client, DryRun, Error, Messaging, Table};

type Result<T, E = Error> = std::result::Result<T, E>;

/// A pattern that matches no name, and so has the effect of a deleted policy.
const NO_NAME: &str = "^$";

pub struct Steps;

/// A step in the catalog's terms. A declaration says whether an existing entry is equivalent.
enum Change {
    SetNamespace(Table),
    CreateQueue(Box<QueueDefinition>, QueueDeclaration),
    CreateExchange(Exchange, ExchangeDeclaration),
    DeleteExchange,
    Bind(Binding),
    Unbind(Binding),
    SetPolicy(Box<Policy>),
    DeletePolicy,
}

fn invalid(error: impl Into<ApiError>) -> Error {
    Error::Invalid(error.into().reason)
}

fn as_amqp(client: &Client) -> Client {
    Client {
        protocol: Protocol::Amqp,
        ..client.clone()
    }
}

fn is_operator(step: &Step) -> bool {
    step.entry_type == "operator"
}

fn body<T: DeserializeOwned>(step: &Step) -> Result<T, ApiError> {
    let malformed =
        |error: serde_json::Error| ApiError::invalid(format!("invalid definition: {error}"));
    let mut fields = json!({
        "type": step.entry_type, "routing_key": step.pattern(), "pattern": step.pattern(),
        "arguments": step.arguments, "definition": {},
    });
    if !step.definition.is_empty() {
        extend(
            &mut fields,
            serde_json::from_str(&step.definition).map_err(malformed)?,
        );
    }
    serde_json::from_value(fields).map_err(malformed)
}

fn policy(step: &Step) -> Result<Policy, ApiError> {
    body::<PolicyBody>(step)?.policy((&step.namespace, &step.name), is_operator(step))
}

fn binding(step: &Step) -> Result<Binding, ApiError> {
    let destination = match &*step.entry_type {
        "exchange" => Destination::Exchange(step.name.clone()),
        _ => Destination::Queue(step.name.clone()),
    };
    body::<BindingBody>(step)?.binding(&step.namespace, step.source(), destination)
}

fn translate(core: &dyn Messaging, client: &Client, step: &Step) -> Result<Change, ApiError> {
    Ok(match step.kind() {
        StepKind::CreateNamespace | StepKind::AlterNamespace => {
            let current = core.namespace_attributes(&step.namespace);
            Change::SetNamespace(body::<VhostBody>(step)?.attributes(&current)?)
        }
        StepKind::CreateQueue => {
            let declaration = body::<QueueBody>(step)?.declaration(&step.name)?;
            let default_type = QueueType::default_in(core, client);
            let mut definition = declaration.with_default(default_type).definition(client)?;
            if step.partitions() > 1 {
                definition.partitions = step.partitions().unsigned_abs();
            }
            Change::CreateQueue(Box::new(definition), declaration)
        }
        StepKind::CreateExchange => {
            let declaration = body::<ExchangeBody>(step)?.declaration(&step.name)?;
            Change::CreateExchange(declaration.definition(&step.namespace)?, declaration)
        }
        StepKind::DeleteExchange => {
            check_not_reserved(&step.name)?;
            Change::DeleteExchange
        }
        StepKind::Bind => Change::Bind(binding(step)?),
        StepKind::Unbind => Change::Unbind(binding(step)?),
        StepKind::SetPolicy => Change::SetPolicy(Box::new(policy(step)?)),
        StepKind::DeletePolicy => Change::DeletePolicy,
        other => return Err(ApiError::invalid(format!("{other:?} is no change of AMQP"))),
    })
}

async fn execute(call: Call, client: &Client, step: &Step) -> Result<()> {
    let (core, client, name) = (call.core(), &as_amqp(client), &*step.name);
    // This call waits for current metadata, which the translation reads.
    core.has_namespace(&step.namespace).await?;
    match translate(core, client, step).map_err(invalid)? {
        Change::SetNamespace(attributes) => {
            if core.declare_namespace(client, attributes).await? {
                vhosts::grant_to_creator(&call, client)
                    .await
                    .map_err(invalid)?;
            }
        }
        Change::CreateQueue(definition, declaration) => {
            let declared = core.declare_queue(client, *definition).await?;
            if !declared.is_new {
                let default_type = QueueType::default_in(core, client);
                let checked =
                    declaration.check_redeclaration(&declared.entry.definition, default_type);
                checked.map_err(invalid)?;
            }
        }
        Change::CreateExchange(exchange, declaration) => {
            let declared = core.declare_exchange(client, exchange).await?;
            if !declared.is_new {
                declaration
                    .check_equivalent(&declared.entry)
                    .map_err(invalid)?;
            }
        }
        Change::DeleteExchange => core.delete_exchange(client, name, false).await?,
        Change::Bind(binding) => core.bind(client, binding).await?,
        Change::Unbind(binding) => {
            // JSON does not tell the widths of integers apart, which are part of a binding's identity.
            let mut stored = core.bindings(client);
            stored.retain(|it| {
                (&it.source, &it.destination, &it.key)
                    == (&binding.source, &binding.destination, &binding.key)
                    && of_table(&it.arguments) == of_table(&binding.arguments)
            });
            for binding in stored {
                core.unbind(client, binding).await?;
            }
        }
        Change::SetPolicy(policy) => core.set_policy(client, *policy).await?,
        Change::DeletePolicy => core.delete_policy(client, name, is_operator(step)).await?,
    }
    Ok(())
}

/// Returns a policy with the effect of the step. The validation reports an invalid one.
fn resulting_policy(step: &Step) -> Option<Policy> {
    let mut policy = policy(step).ok()?;
    if step.kind() == StepKind::DeletePolicy {
        NO_NAME.clone_into(&mut policy.pattern);
    }
    Some(policy)
}

impl AmqpSteps for Steps {
    fn validate(
        &self,
        core: &dyn Messaging,
        run: &mut dyn DryRun,
        client: &Client,
        step: &Step,
    ) -> Result<()> {
        let client = &as_amqp(client);
        match translate(core, client, step).map_err(invalid)? {
            Change::SetNamespace(_) => run.create_namespace(client),
            Change::CreateQueue(definition, _) => {
                run.create_queue(client, &definition, step.topic_settings.clone())
            }
            Change::CreateExchange(exchange, _) => run.create_exchange(client, &exchange),
            Change::DeleteExchange => run.delete_exchange(client, &step.name),
            Change::Bind(binding) => run.set_binding(client, &binding, true),
            Change::Unbind(binding) => run.set_binding(client, &binding, false),
            Change::SetPolicy(policy) => run.set_policy(client, &policy),
            Change::DeletePolicy => {
                resulting_policy(step).map_or(Ok(()), |policy| run.set_policy(client, &policy))
            }
        }
    }

    fn execute<'a>(
        &self,
        core: Arc<dyn Messaging>,
        client: &'a Client,
        step: &'a Step,
    ) -> BoxFuture<'a, Result<()>> {
        Box::pin(execute(Call::of(core, client), client, step))
    }

    fn definitions(&self, core: Arc<dyn Messaging>, client: &Client) -> String {
        let call = Call::of(core, client);
        let names = call.core().namespaces(&call.user);
        let clients = Vec::from_iter(names.iter().map(|name| call.client(name)));
        definitions::export(&call, &clients).to_string()
    }

    fn shortened_by(&self, core: &dyn Messaging, client: &Client, steps: &[Step]) -> String {
        let changed = steps.iter().filter_map(resulting_policy);
        let shortened = policies::shortened_by(core, &client.user, changed.collect());
        json!({"shortened": shortened}).to_string()
    }
}

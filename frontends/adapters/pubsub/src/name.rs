//! The names of resources, and of their entries in the catalog.

use crate::status::{Code, Result, Status, invalid};
use std::fmt;
use tidelog_messaging::Error;
use tidelog_messaging::catalog::{DEFAULT_NAMESPACE, NAME_BYTES_MAX, suffixed_resource_name};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Collection {
    Topics,
    Subscriptions,
    Snapshots,
    Schemas,
}

impl Collection {
    pub const ALL: [Collection; 4] = [
        Collection::Topics,
        Collection::Subscriptions,
        Collection::Snapshots,
        Collection::Schemas,
    ];

    pub fn as_str(self) -> &'static str {
        match self {
            Collection::Topics => "topics",
            Collection::Subscriptions => "subscriptions",
            Collection::Snapshots => "snapshots",
            Collection::Schemas => "schemas",
        }
    }

    pub fn parse(self, text: &str) -> Result<Name<'_>> {
        let collection = self.as_str();
        match text.splitn(4, '/').collect::<Vec<_>>()[..] {
            ["projects", project, of, id]
                if of == collection && is_project(project) && is_id(id) =>
            {
                Ok(Name {
                    project,
                    collection: self,
                    id,
                })
            }
            _ => Err(invalid(format!(
                "expected projects/PROJECT/{collection}/ID, where ID has 3 to 255 letters, digits or \
                 -_.~+% and begins with a letter but not with goog; got {text:?}"
            ))),
        }
    }
}

/// The name of a resource, which has the form `projects/PROJECT/COLLECTION/ID`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Name<'a> {
    pub project: &'a str,
    pub collection: Collection,
    pub id: &'a str,
}

fn consists_of(text: &str, punctuation: &str) -> bool {
    text.chars()
        .all(|c| c.is_ascii_alphanumeric() || punctuation.contains(c))
}

pub fn is_project(text: &str) -> bool {
    (1..=100).contains(&text.len()) && consists_of(text, "-_.:")
}

pub fn is_id(text: &str) -> bool {
    (3..=255).contains(&text.len())
        && text.starts_with(|c: char| c.is_ascii_alphabetic())
        && !text.starts_with("goog")
        && consists_of(text, "-_.~+%")
}

/// Returns the id in a name of the form `projects/PROJECT`.
pub fn project(text: &str) -> Result<&str> {
    let id = text.strip_prefix("projects/").filter(|id| is_project(id));
    id.ok_or_else(|| invalid(format!("expected projects/PROJECT; got {text:?}")))
}

/// Returns the project that stands for a namespace.
pub fn project_of<'a>(namespace: &'a str, default_project: &'a str) -> &'a str {
    match namespace {
        DEFAULT_NAMESPACE => default_project,
        _ => namespace,
    }
}

impl Name<'_> {
    /// Returns the name of the resource's entry in the project's namespace. A prefix keeps the
    /// collections apart, because they all share that namespace.
    pub fn entry(&self) -> String {
        let prefix = match self.collection {
            Collection::Topics => "",
            Collection::Subscriptions => "pubsub.",
            Collection::Snapshots => "pubsub-snapshot.",
            Collection::Schemas => "pubsub-schema.",
        };
        let entry = format!("{prefix}{}", self.id);
        match entry.len() <= NAME_BYTES_MAX {
            true => entry,
            false => suffixed_resource_name(DEFAULT_NAMESPACE, &entry, 0),
        }
    }

    pub fn not_found(&self) -> Status {
        Code::NotFound.because(format!("{self} does not exist"))
    }

    pub fn already_exists(&self) -> Status {
        Code::AlreadyExists.because(format!("{self} already exists"))
    }

    /// Returns the status for a failed operation on this resource.
    pub fn failure(&self, error: Error) -> Status {
        match error {
            Error::NotFound { .. } => self.not_found(),
            error => error.into(),
        }
    }
}

impl fmt::Display for Name<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "projects/{}/{}/{}",
            self.project,
            self.collection.as_str(),
            self.id
        )
    }
}

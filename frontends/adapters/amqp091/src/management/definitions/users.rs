//! Imports users with their password hashes, tags and permissions.

use super::import::{Planned, body, text};
use super::report::Report;
use crate::management::permissions::{self, PermissionBody};
use crate::management::request::{Call, checked};
use crate::management::response::ApiError;
use crate::management::users::{Directory, UserBody};
use futures_util::FutureExt as _;
use serde_json::Value;
use std::collections::BTreeMap;
use tidelog_messaging::catalog::DEFAULT_NAMESPACE;
use tidelog_messaging::{OtherAcls, PasswordChange, UserRecord};

/// The users with the changes that have been planned so far.
pub struct UserPlan<'a> {
    call: &'a Call,
    directory: Directory,
}

impl<'a> UserPlan<'a> {
    pub fn load(call: &'a Call) -> UserPlan<'a> {
        let directory = Directory::load(call);
        UserPlan { call, directory }
    }

    fn records(&mut self) -> &mut BTreeMap<String, UserRecord> {
        &mut self.directory.records
    }

    /// Plans the import of a user. An existing user keeps its password and its tags, because it may
    /// be the user who runs the import.
    pub fn user(&mut self, entry: &Value, report: &mut Report) -> Planned<'a> {
        let (call, name) = (self.call, text(entry, "name")?.to_owned());
        if name == "guest" {
            return Err(ApiError::invalid(
                "RabbitMQ lets this user connect only from its own host, and Tidelog has no such rule; \
                 create the user yourself if you need it",
            ));
        }
        let (client, body) = (call.client(DEFAULT_NAMESPACE), body::<UserBody>(entry)?);
        let (offered, record) = (body.password()?, self.records().get(&name).cloned());
        let record = record.unwrap_or_default();
        // The existing tags are kept, because storing tags without `administrator` would take that
        // permission from a user who has it.
        let mut tags = self.directory.granted_tags(call, &name);
        let is_other_administrator = record.tags.is_none() && !tags.is_empty();
        for tag in body.tags.into_iter().flatten() {
            if !tags.contains(&tag) {
                tags.push(tag);
            }
        }
        checked(&client, call.core().check_user(&name, &tags, &[]))?;
        if entry["limits"]
            .as_object()
            .is_some_and(|limits| !limits.is_empty())
        {
            report.skip("users", entry, "the limits of a user are not supported");
        }
        let password = match (record.has_password, offered) {
            (true, _) => {
                report.users_keeping_password.push(name.clone());
                PasswordChange::Keep
            }
            (false, PasswordChange::Remove) => {
                report.users_needing_password.push(name.clone());
                PasswordChange::Keep
            }
            (false, offered) => offered,
        };
        let sets_password = !matches!(password, PasswordChange::Keep);
        // A user who is an administrator through an ACL or `super.users` needs no tag, and must not
        // get more ACLs.
        if !sets_password && (is_other_administrator || record.tags.as_ref() == Some(&tags)) {
            return Ok(None);
        }
        let planned = self.records().entry(name.clone()).or_default();
        planned.has_password |= sets_password;
        planned.tags = Some(tags.clone());
        let put = async move {
            let result = call.core().put_user(&client, &name, password, &tags).await;
            checked(&client, result).map(|()| true)
        };
        Ok(Some(put.boxed()))
    }

    /// Replaces the user's permission in the virtual host, which must exist.
    pub fn permission(
        &mut self,
        entry: &Value,
        (vhost, user): (String, String),
        report: &mut Report,
    ) -> Planned<'a> {
        let (call, expressions) = (self.call, body::<PermissionBody>(entry)?.expressions());
        let client = call.client(&vhost);
        checked(&client, call.core().check_user(&user, &[], &expressions))?;
        report
            .permissions
            .push(permissions::describe(&user, &vhost, &expressions));
        let planned = &mut self.records().entry(user.clone()).or_default().permissions;
        if planned.insert(vhost, expressions.clone()).as_ref() == Some(&expressions) {
            return Ok(None);
        }
        let set = async move {
            let result =
                call.core()
                    .set_permission(&client, &user, Some(&expressions), OtherAcls::Keep);
            checked(&client, result.await).map(|()| true)
        };
        Ok(Some(set.boxed()))
    }
}

//! Users, ACLs and quotas.

use super::{Cluster, Snapshot};
use crate::color::plain;
use crate::declaration::entry::{Entries, Entry};
use crate::declaration::kind::Kind;
use crate::declaration::plan::lockout::Caller;
use crate::declaration::plan::{Action, Change};
use crate::paused_forwarders;
use crate::user::dead_letters::{self, Owners};
use anyhow::Result;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use tidelog_client::{
    AclBindingFilter, ErrorCode, QuotaEntity, QuotaName, ScramCredential, ScramHash,
};
use tidelog_ops::acl::evaluate::{ALLOW_EVERYONE, settings};

/// The name of the default entity, as Kafka's tools print it.
const DEFAULT: &str = "<default>";
const MECHANISMS: [(ScramHash, &str); 2] = [
    (ScramHash::Sha256, "SCRAM-SHA-256"),
    (ScramHash::Sha512, "SCRAM-SHA-512"),
];

fn hashes(user: &Entry) -> Vec<ScramHash> {
    let own = MECHANISMS
        .iter()
        .filter(|(_, name)| user.text("mechanism").is_none_or(|only| only == *name));
    own.map(|(hash, _)| *hash).collect()
}

impl Cluster<'_> {
    /// Describes the caller. The settings of the brokers matter only for changes of ACLs.
    pub async fn caller(&self, changes: &[Change<'_>]) -> Result<Caller> {
        let mut caller = Caller {
            user: self.target.sasl_user()?,
            ..Caller::default()
        };
        if changes.iter().any(|change| change.entry.kind == Kind::Acl)
            && let Ok([super_users, allows]) =
                settings(self.admin, ["super.users", ALLOW_EVERYONE]).await
        {
            let super_users = super_users.unwrap_or_default();
            let mut names = super_users
                .split(';')
                .filter_map(|name| name.trim().strip_prefix("User:"));
            caller.is_super_user = names.any(|name| Some(name) == caller.user.as_deref());
            caller.is_denied_by_default = allows.as_deref() == Some("false");
        }
        Ok(caller)
    }

    /// Warns of the remaining queues whose dead letters belong to a user whom the plan deletes.
    pub async fn warn_of_owners(&self, changes: &[Change<'_>]) {
        let deleted = changes.iter().filter(|it| it.action == Action::Delete);
        let (users, others): (Vec<_>, Vec<_>) = deleted.partition(|it| it.entry.kind == Kind::User);
        if users.is_empty() {
            return;
        }
        let queues = BTreeSet::from_iter(others.iter().filter_map(|it| match it.entry.kind {
            Kind::Webhook => Some(format!("webhook.{}", it.entry.name())),
            kind => kind.is_queue().then(|| it.kafka_name()),
        }));
        let owners = Owners::read(self.admin).await;
        for user in users {
            let mut owned = owners.queues_of(user.entry.name());
            owned.retain(|name| !queues.contains(*name));
            dead_letters::warn(user.entry.name(), &owned);
        }
    }

    pub(super) async fn read_acls(&self, is_declared: bool, snapshot: &mut Snapshot) -> Result<()> {
        let acls = match self.admin.describe_acls(&AclBindingFilter::default()).await {
            Err(error) if !is_declared && error.code() == Some(ErrorCode::SECURITY_DISABLED) => {
                Vec::new()
            }
            acls => acls?,
        };
        for acl in acls {
            let entry = Entry::of_acl(&acl);
            match entry.acl() {
                Some(_) => entry.add_to(&mut snapshot.entries),
                None => snapshot.omissions.push(format!("the ACL {acl}")),
            }
        }
        Ok(())
    }

    pub(super) async fn change_acls(&self, batch: &[Change<'_>]) -> Result<()> {
        let acls = Vec::from_iter(batch.iter().filter_map(|change| change.entry.acl()));
        if batch[0].action == Action::Delete {
            self.admin
                .delete_acls(&Vec::from_iter(acls.iter().map(AclBindingFilter::from)))
                .await?;
        } else {
            self.admin.create_acls(&acls).await?;
        }
        Ok(())
    }

    pub(super) async fn read_quotas(&self, entries: &mut Entries) -> Result<()> {
        for quota in self.admin.describe_quotas(&QuotaEntity::default()).await? {
            let mut entry = Entry::new(Kind::Quota, &Value::Null);
            for (part, name) in quota.entity.parts() {
                entry.set(&part.replace('-', "_"), name.unwrap_or(DEFAULT));
            }
            for (name, limit) in &quota.limits {
                entry.set(&format!("settings.{name}"), limit.to_string());
            }
            entry.add_to(entries);
        }
        Ok(())
    }

    pub(super) async fn change_quota(
        &self,
        change: &Change<'_>,
        validate_only: bool,
    ) -> Result<()> {
        let mut entity = QuotaEntity::default();
        for (field, part) in [
            ("user", &mut entity.user),
            ("client_id", &mut entity.client_id),
            ("ip", &mut entity.ip),
        ] {
            *part = change.entry.text(field).map(|name| match name {
                DEFAULT => QuotaName::Default,
                name => QuotaName::Of(name.to_owned()),
            });
        }
        let mut limits = Vec::new();
        for (name, limit) in change.settings("settings") {
            limits.push((name, limit.map(|text| text.parse::<f64>()).transpose()?));
        }
        Ok(self
            .admin
            .alter_quotas(&entity, &limits, validate_only)
            .await?)
    }

    pub(super) async fn read_users(&self, entries: &mut Entries) -> Result<()> {
        for user in self.admin.describe_users(None).await? {
            let Some(iterations) = user
                .credentials
                .iter()
                .map(|credential| credential.iterations)
                .min()
            else {
                continue;
            };
            let mut entry = Entry::new(
                Kind::User,
                &json!({"name": user.name, "iterations": iterations}),
            );
            if let [only] = user.credentials[..] {
                entry.set(
                    "mechanism",
                    MECHANISMS
                        .iter()
                        .find(|(hash, _)| *hash == only.hash)
                        .map(|(_, name)| *name),
                );
            }
            entry.set_secret("password");
            entry.add_to(entries);
        }
        Ok(())
    }

    pub(super) async fn change_user(&self, change: &Change<'_>) -> Result<()> {
        let entry = change.entry;
        let mut obsolete = change.current.map(hashes).unwrap_or_default();
        if change.action != Action::Delete {
            let password = entry.secret("password")?;
            for hash in hashes(entry) {
                let mut credential = ScramCredential::new(hash);
                if let Some(iterations) = entry.number("iterations") {
                    credential = credential.with_iterations(iterations as u32);
                }
                self.admin
                    .set_password(entry.name(), &password, credential)
                    .await?;
                obsolete.retain(|other| *other != hash);
            }
        }
        if obsolete.is_empty() {
            return Ok(());
        }
        let paused_before = paused_forwarders::list(self.admin).await;
        for hash in obsolete {
            self.admin.delete_password(entry.name(), hash).await?;
        }
        for queue in paused_forwarders::since(self.admin, &paused_before)
            .await
            .keys()
        {
            eprintln!(
                "tidelog: warning: the deletion of {entry} has paused the forwarding of {}",
                plain(queue)
            );
        }
        Ok(())
    }
}

//! `tidelog acl`: manages and tests ACLs, which are specified with the flags in [`options`].

mod denied_hints;
mod explain;
mod lockout;
mod options;

pub use denied_hints::{current_principal, remedy, set_topic_operation, set_user};
pub use lockout::Lockout;
pub use tidelog_ops::acl::format::quoted;

use crate::color::plain;
use crate::dry_run::{DryRun, effects, would};
use crate::output::{Table, Target};
use crate::partial::Partial;
use anyhow::{Error, Result, bail};
use clap::{Args, Subcommand};
use options::{OperationSets, Operations, Resources, permissions};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::io::Write;
use tidelog_client::{AclBinding, AclBindingFilter, Admin, NameFilter, NamePattern, ResourceType};
use tidelog_ops::acl::explain::indirect_acls;
use tidelog_ops::acl::format::{
    self, check_user_name, host, names, option, principal_label, sentence, user, word,
};
use tidelog_ops::acl::warnings;
use tidelog_ops::plan::Plan;
use tidelog_ops::plan::access::{self, AccessChange};

#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  tidelog acl add --user ann --topic orders --read --write\n  \
                        tidelog acl test --user ann --topic orders --write"
)]
pub struct Acl {
    #[command(flatten)]
    target: Target,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// List ACLs, optionally only those for a user or those that match a resource
    #[command(after_help = "Examples:\n  tidelog acl list\n  tidelog acl list --topic orders")]
    List(List),
    /// Add allow or deny ACLs
    #[command(
        after_help = "Examples:\n  tidelog acl add --user ann --topic orders --read --write\n  \
                      tidelog acl add --user app --consumer --topic 'orders-*' --group shop\n  \
                      tidelog acl add --user app --transactional --topic orders --transactional-id app\n  \
                      tidelog acl add --user '*' --topic secret --all --deny"
    )]
    Add(Box<Add>),
    /// Remove ACLs
    ///
    /// Removes the ACLs that `acl add` would create with the same options, for any host unless
    /// --host is given. Without an operation, removes all ACLs for the named resources. Without a
    /// resource, removes all ACLs for the user.
    #[command(
        after_help = "Examples:\n  tidelog acl remove --user ann --topic orders --write\n  \
                      tidelog acl remove --user ann"
    )]
    Remove(Box<Remove>),
    /// Test whether a user is authorized for an operation, and show the deciding ACL
    ///
    /// Exits with an error if the operation is denied.
    #[command(
        after_help = "Example:\n  tidelog acl test --user ann --topic orders --write --host 10.0.0.7"
    )]
    Test(Box<explain::Test>),
    /// List the users who are authorized for an operation, by any protocol
    ///
    /// The user '*' stands for all users who are not listed. If those have the access, the users who
    /// lack it are listed too.
    #[command(after_help = "Example:\n  tidelog acl who --topic orders --read")]
    Who(Box<explain::Access>),
}

#[derive(Debug, Args)]
struct List {
    /// Only ACLs for this user
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    #[command(flatten)]
    partial: Partial,
    #[command(flatten)]
    resources: Resources,
}

#[derive(Debug, Args)]
struct Add {
    /// User name, or '*' for everyone. For a certificate, the full distinguished name as shown in
    /// the broker log. Can be repeated
    #[arg(long, required = true, value_name = "NAME")]
    user: Vec<String>,
    /// Restrict to this IP address, or to a network such as 10.0.0.0/8 (Apache Kafka supports
    /// networks since 4.4). Can be repeated
    #[arg(long, value_name = "IP", value_parser = host)]
    host: Vec<String>,
    /// Add deny ACLs, which take precedence over allow ACLs
    #[arg(long)]
    deny: bool,
    #[command(flatten)]
    dry_run: DryRun,
    #[command(flatten)]
    lockout: Lockout,
    #[command(flatten)]
    resources: Resources,
    #[command(flatten)]
    actions: Operations,
    #[command(flatten)]
    sets: OperationSets,
}

#[derive(Debug, Args)]
struct Remove {
    /// Only ACLs for this user. Can be repeated
    #[arg(long, value_name = "NAME")]
    user: Vec<String>,
    /// Only ACLs for exactly this IP address or network; '*' selects those for any host
    #[arg(long, value_name = "IP", value_parser = host)]
    host: Option<String>,
    /// Only deny ACLs
    #[arg(long)]
    deny: bool,
    #[command(flatten)]
    dry_run: DryRun,
    #[command(flatten)]
    lockout: Lockout,
    #[command(flatten)]
    partial: Partial,
    #[command(flatten)]
    resources: Resources,
    #[command(flatten)]
    actions: Operations,
    #[command(flatten)]
    sets: OperationSets,
}

impl Acl {
    /// # Errors
    /// Fails if the cluster rejects the request or the tested operation is denied.
    pub fn run(self) -> Result<()> {
        self.target
            .administer(async |admin, json| match self.command {
                Command::List(list) => list.run(admin, json).await,
                Command::Add(add) => add.run(admin, json).await,
                Command::Remove(remove) => remove.run(admin, json).await,
                Command::Test(test) => test.run(admin, json).await,
                Command::Who(access) => access.list_users(admin, json).await,
            })
    }
}

/// The principals that `--user NAME` selects: the user's, and one of another type with that text.
fn selected_principals(name: &str) -> impl Iterator<Item = String> {
    let is_other = name.contains(':') && !name.starts_with("User:");
    [format!("User:{}", user(name))]
        .into_iter()
        .chain(is_other.then(|| name.to_owned()))
}

/// An ACL as JSON.
fn to_json(acl: &AclBinding) -> Value {
    let mut line = json!({
        "user": user(&acl.principal), "host": acl.host, "allows": !acl.denies,
        "operation": option(acl.operation), "kind": format::resource_option(acl.kind),
        "name": acl.names.name(), "prefix": matches!(acl.names, NamePattern::Prefixed(_)),
    });
    if !acl.principal.starts_with("User:") {
        line["principal"] = json!(acl.principal);
    }
    line
}

/// Prints ACLs with the action taken, each as a sentence or a JSON object.
fn print_changes(acls: &[AclBinding], action: &str, json: bool) -> Result<()> {
    let mut out = std::io::stdout().lock();
    for acl in acls {
        if json {
            let mut line = to_json(acl);
            line["done"] = json!(action);
            writeln!(out, "{line}")?;
        } else {
            writeln!(out, "{action}: {}", plain(&sentence(acl)))?;
        }
    }
    Ok(())
}

/// Prints the plan of a change that was made.
fn warn(plan: &Plan) {
    for effect in &plan.effects {
        eprintln!("tidelog: {}", plain(&effect.text));
    }
}

fn print_dry_run(acls: &[AclBinding], verb: &str, plan: &Plan, json: bool) -> Result<()> {
    for acl in acls {
        would(json, &format!("{verb}: {}", sentence(acl)))?;
    }
    effects(json, plan)
}

impl List {
    async fn run(self, admin: &Admin, json: bool) -> Result<()> {
        let mut filter = AclBindingFilter::default();
        let (mut acls, mut gaps) = (Vec::new(), Vec::new());
        let resources = self.resources.all()?;
        for (kind, pattern) in &resources {
            filter.kind = Some(*kind);
            filter.names = match pattern {
                NamePattern::Literal(name) if name != "*" => NameFilter::Covers(name.clone()),
                pattern => NameFilter::Is(pattern.clone()),
            };
            acls.extend(admin.describe_acls(&filter).await?);
            if let (ResourceType::Topic, NameFilter::Covers(name)) = (kind, &filter.names) {
                match indirect_acls(admin, name).await {
                    Ok(indirect) => acls.extend(indirect),
                    Err(error) => gaps.push(format!(
                        "the ACLs of the queues and exchanges of topic {name} are missing: {error}"
                    )),
                }
            }
        }
        if resources.is_empty() {
            acls = admin.describe_acls(&filter).await?;
        }
        if let Some(name) = &self.user {
            let selected = Vec::from_iter(selected_principals(name));
            acls.retain(|acl| selected.contains(&acl.principal));
        }
        acls.sort();
        acls.dedup();
        print(&acls, json)?;
        for acl in acls.iter().filter(|acl| warnings::has_star_prefix(acl)) {
            let star = "only matches names that start with an asterisk; use '*' without --prefix to \
                 match all names";
            eprintln!("tidelog: {:?} {star}", sentence(acl));
        }
        self.partial.check("the list is incomplete", &gaps)
    }
}

/// Prints ACLs. The table has one row for all operations of one user on one resource.
fn print(acls: &[AclBinding], json: bool) -> Result<()> {
    let mut out = std::io::stdout().lock();
    if json {
        for acl in acls {
            writeln!(out, "{}", to_json(acl))?;
        }
        return Ok(());
    }
    let mut rows: BTreeMap<_, Vec<&str>> = BTreeMap::new();
    for acl in acls {
        let owner = (&acl.principal, acl.kind, &acl.names, &acl.host);
        let row = rows.entry((owner, acl.denies)).or_default();
        row.push(option(acl.operation));
    }
    let mut table = Table::new([
        "USER",
        "PERMISSION",
        "OPERATIONS",
        "RESOURCE",
        "NAME",
        "HOST",
    ]);
    for (((principal, kind, pattern, host), denies), operations) in rows {
        table.row([
            plain(&principal_label(principal)),
            if denies { "deny" } else { "allow" }.to_owned(),
            operations.join(","),
            word(kind).trim_start_matches("the ").to_owned(),
            plain(&names(pattern)),
            plain(host),
        ]);
    }
    Ok(table.print(&mut out)?)
}

impl Add {
    async fn run(self, admin: &Admin, json: bool) -> Result<()> {
        let permissions = permissions(&self.resources.for_new_acls()?, &self.actions, &self.sets)?;
        let mut acls = Vec::new();
        for name in &self.user {
            check_user_name(name).map_err(Error::msg)?;
            for ((kind, pattern), operation) in &permissions {
                let mut acl = AclBinding::allow(user(name), *operation, *kind, pattern.clone());
                if self.deny {
                    acl = acl.denied();
                }
                if self.host.is_empty() {
                    acls.push(acl.clone());
                }
                let hosts = self.host.iter();
                acls.extend(hosts.map(|host| acl.clone().from_host(host)));
            }
        }
        let caller = current_principal();
        let change = AccessChange {
            added_acls: &acls,
            caller: caller.as_deref().map(user),
            ..AccessChange::default()
        };
        let plan = access::plan(admin, change).await?.acls;
        if self.dry_run.is_on() {
            print_dry_run(&acls, "add", &plan, json)?;
            return self.lockout.check(&plan);
        }
        self.lockout.check(&plan)?;
        admin.create_acls(&acls).await?;
        print_changes(&acls, "added", json)?;
        warn(&plan);
        Ok(())
    }
}

impl Remove {
    /// One filter for each user and permission.
    fn filters(&self) -> Result<Vec<AclBindingFilter>> {
        let resources = self.resources.all()?;
        let sets = &self.sets;
        let has_operation = !self.actions.selected().is_empty() || sets.any();
        let mut targets = Vec::new();
        if has_operation {
            let permissions = permissions(&resources, &self.actions, sets)?.into_iter();
            targets
                .extend(permissions.map(|(resource, operation)| (Some(resource), Some(operation))));
        } else {
            targets.extend(resources.into_iter().map(|resource| (Some(resource), None)));
        }
        if targets.is_empty() {
            if self.user.is_empty() {
                bail!("no ACLs selected; specify --user NAME or a resource such as --topic NAME");
            }
            targets.push((None, None));
        }
        let users = self.user.iter().flat_map(|name| selected_principals(name));
        let users: Vec<_> = users.map(Some).collect();
        let users = if users.is_empty() { vec![None] } else { users };
        let mut filters = Vec::new();
        for user in users {
            for (resource, operation) in &targets {
                let mut filter = AclBindingFilter::default();
                filter.principal = user.clone();
                filter.host = self.host.clone();
                filter.operation = *operation;
                // Revoking a permission must not also remove a deny ACL for it.
                filter.denies = (self.deny || has_operation).then_some(self.deny);
                if let Some((kind, pattern)) = resource {
                    filter.kind = Some(*kind);
                    filter.names = NameFilter::Is(pattern.clone());
                }
                filters.push(filter);
            }
        }
        Ok(filters)
    }

    /// The named users and resources that none of the `matching` ACLs has. A mistyped name would leave
    /// a permission in place.
    fn unmatched(&self, matching: &[AclBinding]) -> Result<Vec<String>> {
        let mut gaps = Vec::new();
        for name in &self.user {
            if !selected_principals(name).any(|it| matching.iter().any(|acl| acl.principal == it)) {
                gaps.push(format!("user {name:?} has no matching ACL"));
            }
        }
        for (kind, names) in self.resources.all()? {
            if !(matching.iter()).any(|acl| acl.kind == kind && acl.names == names) {
                let resource = format::resource_text(kind, &names);
                gaps.push(format!("no ACL matches for {resource}"));
            }
        }
        Ok(gaps)
    }

    async fn run(self, admin: &Admin, json: bool) -> Result<()> {
        let (filters, mut matching) = (self.filters()?, Vec::new());
        for filter in &filters {
            matching.extend(admin.describe_acls(filter).await?);
        }
        matching.sort();
        matching.dedup();
        if matching.is_empty() {
            bail!("no matching ACL found; `tidelog acl list` shows the existing ACLs");
        }
        let gaps = self.unmatched(&matching)?;
        self.partial.check("the command would skip a name", &gaps)?;
        let caller = current_principal();
        let change = AccessChange {
            removed_acls: &matching,
            caller: caller.as_deref().map(user),
            ..AccessChange::default()
        };
        let mut plan = access::plan(admin, change).await?.acls;
        if self.dry_run.is_on() {
            print_dry_run(&matching, "remove", &plan, json)?;
            return self.lockout.check(&plan);
        }
        self.lockout.check(&plan)?;
        print_changes(&admin.delete_acls(&filters).await?, "removed", json)?;
        plan.effects.retain(|effect| effect.is_harm());
        warn(&plan);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::{Command, FromArgMatches};

    fn filters(typed: &str) -> Result<Vec<AclBindingFilter>> {
        let command = Remove::augment_args(Command::new("t").no_binary_name(true));
        let matches = command.try_get_matches_from(typed.split_whitespace())?;
        Remove::from_arg_matches(&matches)?.filters()
    }

    #[test]
    fn remove_requires_a_user_or_resource() {
        filters("").unwrap_err();
        filters("--write").unwrap_err();
        let all = filters("--user ann --user User:bob").unwrap();
        let owner: Vec<_> = all.iter().map(|f| f.principal.as_deref()).collect();
        assert_eq!(owner, [Some("User:ann"), Some("User:bob")]);
        assert!(
            all.iter()
                .all(|f| f.kind.is_none() && f.names == NameFilter::All)
        );
        let one = filters("--topic orders").unwrap();
        let orders = NamePattern::Literal("orders".to_owned());
        assert_eq!((one.len(), &one[0].names), (1, &NameFilter::Is(orders)));
        assert_eq!((&one[0].principal, one[0].operation), (&None, None));
        let given = filters("--user a --topic t --read --write").unwrap();
        let denies: Vec<_> = given.iter().map(|f| f.denies).collect();
        assert_eq!(denies, [Some(false); 2], "deny ACLs are kept");
        let denied = filters("--user a --topic t --read --deny --host 10.0.0.0/8").unwrap();
        assert_eq!(denied[0].denies, Some(true));
        assert_eq!(denied[0].host.as_deref(), Some("10.0.0.0/8"));
    }
}

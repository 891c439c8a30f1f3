//! Rights as the options of `tidelog acl` name them.

use anyhow::{Result, bail};
use clap::Args;
use tidelog_client::{NamePattern, Operation, ResourceType};
use tidelog_ops::acl::words::{OPERATIONS, operations, option, pattern, thing, word};

/// What rights are about.
#[derive(Debug, Clone, Default, Args)]
pub(super) struct Things {
    /// A topic. Here and for the others: in quotes, a star alone stands for all, and one at the end
    /// for the rest of the name; may be given several times
    #[arg(long, value_name = "NAME")]
    topic: Vec<String>,
    /// A consumer group
    #[arg(long, value_name = "ID")]
    group: Vec<String>,
    /// What a producer with transactions calls itself
    #[arg(long, value_name = "ID")]
    transactional_id: Vec<String>,
    /// The cluster as a whole
    #[arg(long)]
    cluster: bool,
    /// A delegation token
    #[arg(long, value_name = "ID")]
    token: Vec<String>,
    /// A user whose delegation tokens are made or seen
    #[arg(long, value_name = "NAME")]
    of_user: Vec<String>,
    /// The names say how names begin
    #[arg(long)]
    prefix: bool,
}

/// What can be done.
#[derive(Debug, Clone, Default, Args)]
pub(super) struct Actions {
    /// Read records; of a group: be a member of it
    #[arg(long)]
    read: bool,
    /// Write records; of a transactional id: use it
    #[arg(long)]
    write: bool,
    /// Create topics
    #[arg(long)]
    create: bool,
    /// Delete it, or its records or offsets
    #[arg(long)]
    delete: bool,
    /// More partitions; of the cluster: rules, users and moves of partitions
    #[arg(long)]
    alter: bool,
    /// See that it is there; who may read, write, delete or alter may that, too
    #[arg(long)]
    describe: bool,
    /// See settings; of the cluster: also quotas
    #[arg(long)]
    describe_configs: bool,
    /// Change settings; of the cluster: also quotas
    #[arg(long)]
    alter_configs: bool,
    /// Do what brokers do among themselves
    #[arg(long)]
    cluster_action: bool,
    /// Be an idempotent producer; who may write to any topic may that, too
    #[arg(long)]
    idempotent_write: bool,
    /// Make delegation tokens for the user
    #[arg(long)]
    create_tokens: bool,
    /// See delegation tokens of the user
    #[arg(long)]
    describe_tokens: bool,
    /// Prepare transactions that another system ends
    #[arg(long)]
    two_phase_commit: bool,
    /// All of these
    #[arg(long)]
    all: bool,
}

/// Rights that go together.
#[derive(Debug, Clone, Default, Args)]
pub(super) struct Sets {
    /// All that a producer needs of its topics
    #[arg(long)]
    producer: bool,
    /// All that a consumer needs of its topics and its group
    #[arg(long)]
    consumer: bool,
    /// All that a producer with transactions needs of its topics and its transactional id, and of
    /// the group whose offsets it commits
    #[arg(long)]
    transactional: bool,
}

/// A thing that rights are about.
pub(super) type Thing = (ResourceType, NamePattern);

impl Things {
    /// # Errors
    /// When a name stands for nothing.
    pub(super) fn all(&self) -> Result<Vec<Thing>> {
        let named = [
            (ResourceType::Topic, &self.topic),
            (ResourceType::Group, &self.group),
            (ResourceType::TransactionalId, &self.transactional_id),
            (ResourceType::DelegationToken, &self.token),
            (ResourceType::User, &self.of_user),
        ];
        let mut things = Vec::new();
        for (kind, names) in named {
            for name in names {
                things.push((kind, self.pattern(kind, name)?));
            }
        }
        if self.cluster {
            let name = NamePattern::Literal("kafka-cluster".to_owned());
            things.push((ResourceType::Cluster, name));
        }
        Ok(things)
    }

    fn pattern(&self, kind: ResourceType, name: &str) -> Result<NamePattern> {
        let word = word(kind);
        if name.is_empty() {
            bail!("a {word} has a name; '*' stands for all");
        }
        match name.strip_suffix('*') {
            // Kafka takes that, and it is for names that begin with a star.
            Some("") if self.prefix => {
                bail!("'*' stands for every {word} without --prefix, and for none with it")
            }
            None if self.prefix => Ok(NamePattern::Prefixed(name.to_owned())),
            _ => Ok(pattern(name)),
        }
    }
}

impl Actions {
    pub(super) fn given(&self) -> Vec<Operation> {
        let is_given = |operation: Operation| match operation {
            Operation::Read => self.read,
            Operation::Write => self.write,
            Operation::Create => self.create,
            Operation::Delete => self.delete,
            Operation::Alter => self.alter,
            Operation::Describe => self.describe,
            Operation::DescribeConfigs => self.describe_configs,
            Operation::AlterConfigs => self.alter_configs,
            Operation::ClusterAction => self.cluster_action,
            Operation::IdempotentWrite => self.idempotent_write,
            Operation::CreateTokens => self.create_tokens,
            Operation::DescribeTokens => self.describe_tokens,
            Operation::TwoPhaseCommit => self.two_phase_commit,
            Operation::All => self.all,
            _ => false,
        };
        let all = OPERATIONS.iter().map(|(operation, ..)| *operation);
        all.filter(|operation| is_given(*operation)).collect()
    }
}

impl Sets {
    pub(super) fn any(&self) -> bool {
        self.producer || self.consumer || self.transactional
    }

    /// What they need of each kind of thing.
    fn of(&self, kind: ResourceType) -> Vec<Operation> {
        let (produces, transacts) = (self.producer || self.transactional, self.transactional);
        let needed = match kind {
            ResourceType::Topic => [
                self.consumer.then_some(Operation::Read),
                produces.then_some(Operation::Write),
                produces.then_some(Operation::Create),
            ],
            ResourceType::Group => {
                let reads = self.consumer || transacts;
                [reads.then_some(Operation::Read), None, None]
            }
            ResourceType::TransactionalId => [transacts.then_some(Operation::Write), None, None],
            _ => [None; 3],
        };
        needed.into_iter().flatten().collect()
    }

    /// # Errors
    /// When what they need is not named.
    fn check(&self, things: &[Thing]) -> Result<()> {
        let has = |kind| things.iter().any(|(known, _)| *known == kind);
        let needs = [
            (
                self.producer,
                "--producer",
                ResourceType::Topic,
                "--topic NAME",
            ),
            (
                self.consumer,
                "--consumer",
                ResourceType::Topic,
                "--topic NAME",
            ),
            (
                self.consumer,
                "--consumer",
                ResourceType::Group,
                "--group ID",
            ),
            (
                self.transactional,
                "--transactional",
                ResourceType::Topic,
                "--topic NAME",
            ),
            (
                self.transactional,
                "--transactional",
                ResourceType::TransactionalId,
                "--transactional-id ID",
            ),
        ];
        for (given, set, kind, option) in needs {
            if given && !has(kind) {
                bail!("{set} needs {option}; '*' stands for all");
            }
        }
        Ok(())
    }
}

/// Each thing with what is done to it, as far as that can be done to it.
///
/// # Errors
/// When something is named without a right, or a right without something that it is about.
pub(super) fn rights(
    things: &[Thing],
    actions: &Actions,
    sets: &Sets,
) -> Result<Vec<(Thing, Operation)>> {
    if things.is_empty() {
        bail!("what is it about? Give --topic NAME, --group ID or another thing, or --cluster");
    }
    sets.check(things)?;
    let given = actions.given();
    let can =
        |kind, operation| operation == Operation::All || operations(kind).contains(&operation);
    for operation in &given {
        if !things.iter().any(|(kind, _)| can(*kind, *operation)) {
            let kind = things[0].0;
            let known = operations(kind)
                .iter()
                .map(|known| format!("--{}", option(*known)));
            bail!(
                "--{} says nothing about a {}; there are {}, --all",
                option(*operation),
                word(kind).trim_start_matches("the "),
                known.collect::<Vec<_>>().join(", ")
            );
        }
    }
    let mut rights = Vec::new();
    for (kind, pattern) in things {
        let mut own = sets.of(*kind);
        own.extend(given.iter().filter(|operation| can(*kind, **operation)));
        own.sort();
        own.dedup();
        if own.is_empty() {
            bail!(
                "what about {}? Give --read, --write or another right",
                thing(*kind, pattern)
            );
        }
        let own = own.into_iter();
        rights.extend(own.map(|operation| ((*kind, pattern.clone()), operation)));
    }
    Ok(rights)
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::{Command, FromArgMatches};

    fn told(typed: &str) -> Result<String> {
        let command = Command::new("t").no_binary_name(true);
        let command = Sets::augment_args(Actions::augment_args(Things::augment_args(command)));
        let matches = command.try_get_matches_from(typed.split_whitespace())?;
        let things = Things::from_arg_matches(&matches)?.all()?;
        let actions = Actions::from_arg_matches(&matches)?;
        let rights = rights(&things, &actions, &Sets::from_arg_matches(&matches)?)?;
        let rights = rights.iter();
        let rights = rights
            .map(|((kind, p), operation)| format!("{} {}", option(*operation), thing(*kind, p)));
        Ok(rights.collect::<Vec<_>>().join(", "))
    }

    #[test]
    fn each_thing_gets_what_can_be_done_to_it() {
        for (typed, expected) in [
            ("--topic a --read", "read topic a"),
            (
                "--topic a --group g --read --write",
                "read topic a, write topic a, read group g",
            ),
            ("--topic a- --prefix --read", "read topic a-*"),
            (
                "--topic a-* --read --topic *",
                "read topic a-*, read every topic",
            ),
            ("--cluster --alter", "alter the cluster"),
            (
                "--consumer --producer --topic a --group *",
                "read topic a, write topic a, create topic a, read every group",
            ),
            (
                "--transactional --topic a --transactional-id t",
                "write topic a, create topic a, write transactional id t",
            ),
        ] {
            assert_eq!(told(typed).unwrap(), expected, "{typed}");
        }
    }

    #[test]
    fn what_makes_no_rule_is_refused_with_a_remedy() {
        for (typed, remedy) in [
            ("--read", "--topic NAME"),
            ("--topic a", "Give --read"),
            ("--group g --write", "there are --read, --delete"),
            ("--topic * --prefix --read", "without --prefix"),
            ("--consumer --topic a", "needs --group ID"),
        ] {
            let said = told(typed).unwrap_err().to_string();
            assert!(said.contains(remedy), "{typed}: {said}");
        }
    }
}

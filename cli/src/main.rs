//! The `tidelog` binary: the broker and its command-line tools.
//!
//! It has the commands that run a broker or read its files, and connects the broker, the front ends
//! and `tidelog-commands`. It may depend on any other crate of the product.

mod cert;
mod config;
mod dev;
mod directory;
mod force_recover;
mod form;
mod frontends;
mod health;
mod journal;
mod log;
mod platform;
#[cfg(test)]
mod reference;
#[cfg(target_env = "gnu")]
mod resolver;
mod start;
mod version;
mod wait_notice;

use clap::{ColorChoice, CommandFactory, FromArgMatches, Parser, Subcommand};
use std::process::ExitCode;
use tidelog_commands::{
    acl, arguments, audit, bench, broker, cluster, color, completion, connection, consume, debug,
    declaration, definitions, group, help, link, login, mqtt, produce, profile, queue, quota,
    schema, search, suggestions, tenant, token, topic, txn, usage, user, webhook,
};

/// A replicated commit log that any Kafka client can use.
#[derive(Debug, Parser)]
#[command(
    name = "tidelog",
    version,
    after_help = "Examples:\n  tidelog dev\n  tidelog produce greetings hello\n  \
                  tidelog consume greetings\n  tidelog group lag"
)]
struct Cli {
    /// When to use colour; `auto` uses it on a colour terminal unless NO_COLOR is set
    #[arg(long, global = true, value_name = "WHEN", default_value = "auto", help_heading = help::SHARED)]
    color: ColorChoice,
    #[command(subcommand)]
    command: Command,
}

/// Listed in help order: records and groups, clusters and brokers, security, and local tools.
#[derive(Debug, Subcommand)]
enum Command {
    /// Run a local cluster, one process per broker
    Dev(dev::Dev),
    /// Create, list, describe, alter, move and delete topics
    Topic(topic::Topic),
    /// Write lines as records to a topic
    Produce(produce::Produce),
    /// Print the records of a topic
    Consume(consume::Consume),
    /// Find the records with a key, header or trace id across topics and queues
    Search(search::Search),
    /// Inspect consumer groups, and reset or delete their offsets
    Group(group::Group),
    /// Create and inspect queues (share groups), send and take records, and redrive dead letters
    Queue(queue::Queue),
    /// Print the cluster's topics, queues, ACLs and other resources as a file for `apply`
    Export(declaration::Export),
    /// Make the cluster match a file; prints only a plan unless --execute is given
    Apply(declaration::Apply),
    /// Import and export RabbitMQ's definitions file
    Definitions(definitions::Definitions),
    /// List, register, check and copy the schemas of a schema registry
    Schema(schema::Schema),
    /// Push the records of topics to HTTP receivers
    Webhook(webhook::Webhook),
    /// Inspect and abort transactions
    Txn(txn::Txn),
    /// Benchmark producing and consuming, or a disk
    Bench(bench::Bench),
    /// Inspect, back up and restore the cluster
    Cluster(cluster::Cluster),
    /// Mirror another cluster with the same offsets, and switch over to the mirror
    Link(link::Link),
    /// Inspect brokers and change their dynamic settings
    Broker(broker::Broker),
    /// List the connected clients of all protocols
    Connection(connection::Connection),
    /// Collect diagnostics for a bug report
    Debug(debug::Diagnostics),
    /// Manage connection profiles
    Profile(profile::Manage),
    /// List and delete the sessions of MQTT clients
    Mqtt(mqtt::Mqtt),
    /// Sign in with your company's account
    Login(login::Login),
    /// End the sign-in of `tidelog login`
    Logout(login::Logout),
    /// Show as whom the cluster knows you: the name, its source, the groups and the expiry
    Whoami(login::Whoami),
    /// List, add, remove and revoke users, and manage their passwords and groups
    User(user::User),
    /// Create, list, renew and expire delegation tokens
    Token(token::Token),
    /// Manage and test ACLs
    Acl(acl::Acl),
    /// Show who has used a topic, and choose what the audit log records
    Audit(audit::Audit),
    /// Manage quotas for users, client ids and IP addresses
    Quota(quota::Quota),
    /// Show what tenants, topics and users store, write and read; find unused topics and old clients
    ///
    /// Without Describe on the cluster, a user sees the tenants that it owns with their users, the topics that
    /// it may describe, and itself.
    Usage(usage::Usage),
    /// Give teams their own prefixes, owners and limits
    Tenant(tenant::Tenants),
    /// Run one broker
    Start(start::Start),
    /// Check the health of the local broker
    Health(health::Health),
    /// Show and validate broker settings
    #[command(
        subcommand,
        after_help = "Example:\n  tidelog config show --config broker.toml"
    )]
    Config(config::Config),
    /// Create TLS certificates for brokers and clients
    #[command(
        subcommand,
        after_help = "Examples:\n  tidelog cert ca\n  tidelog cert broker kafka-1.example"
    )]
    Cert(cert::Cert),
    /// Admit an empty data directory, or reinstate one that is marked as replaced
    #[command(
        subcommand,
        after_help = "Example:\n  tidelog directory admit --config /etc/tidelog/broker.toml"
    )]
    Directory(directory::Directory),
    /// Move the journal of a stopped broker, or rebuild a lost one
    #[command(
        subcommand,
        after_help = "Example:\n  tidelog journal move --config /etc/tidelog/broker.toml"
    )]
    Journal(journal::Journal),
    /// Inspect and verify a broker's files offline
    Log(log::Log),
    /// Print a shell completion script
    Completion(completion::Completion),
    /// Print completion candidates for a command line; used by the `completion` scripts
    #[command(hide = true)]
    CompleteWords(completion::Complete),
    /// Generate man pages
    Man(completion::Man),
    /// Print the version
    Version(version::Version),
}

/// The full command tree, as shown by help, man pages and completion.
fn command() -> clap::Command {
    help::arrange(Cli::command())
}

fn check_filter(selector: &str) -> anyhow::Result<()> {
    tidelog_messaging::filter::Filter::parse(selector)?;
    Ok(())
}

fn main() -> ExitCode {
    let typed = arguments::reorder(std::env::args_os());
    let matches = command().try_get_matches_from(&typed);
    let matches = matches.unwrap_or_else(|e| suggestions::explain(e, &command(), &typed).exit());
    let parsed = Cli::from_arg_matches(&matches);
    let cli = parsed.unwrap_or_else(|error| error.format(&mut command()).exit());
    color::choose(cli.color);
    #[cfg(target_env = "gnu")]
    if cfg!(target_feature = "crt-static") {
        resolver::use_builtin_resolver();
    }
    let done = match cli.command {
        Command::Start(start) => start.run(),
        Command::Health(health) => health.run(),
        Command::Dev(dev) => dev.run(),
        Command::Config(config) => config.run(),
        Command::Topic(topic) => topic.run(),
        Command::Produce(produce) => produce.run(),
        Command::Consume(consume) => consume.run(),
        Command::Search(search) => search.run(),
        Command::Group(group) => group.run(),
        Command::Queue(queue) => queue.run(),
        Command::Export(export) => export.run(),
        Command::Apply(apply) => apply.run(check_filter),
        Command::Definitions(definitions) => definitions.run(),
        Command::Schema(schema) => schema.run(),
        Command::Link(link) => link.run(),
        Command::Webhook(webhook) => webhook.run(),
        Command::Directory(directory) => directory.run(),
        Command::Journal(journal) => journal.run(),
        Command::Log(log) => log.run(),
        Command::Broker(broker) => broker.run(),
        Command::Connection(connection) => connection.run(),
        Command::Usage(usage) => usage.run(),
        Command::Debug(debug) => debug.run(),
        Command::Bench(bench) => bench.run(),
        Command::Completion(completion) => completion.run(),
        Command::CompleteWords(complete) => complete.run(command()),
        Command::Man(man) => man.run(command()),
        Command::Version(version) => {
            version.run();
            Ok(())
        }
        Command::Txn(txn) => txn.run(),
        Command::Cluster(cluster) => cluster.run(force_recover::open, form::request),
        Command::Mqtt(mqtt) => mqtt.run(),
        Command::User(user) => user.run(),
        Command::Token(token) => token.run(),
        Command::Acl(acl) => acl.run(),
        Command::Audit(audit) => audit.run(),
        Command::Tenant(tenants) => tenants.run(),
        Command::Login(login) => login.run(),
        Command::Logout(logout) => logout.run(),
        Command::Whoami(whoami) => whoami.run(),
        Command::Quota(quota) => quota.run(),
        Command::Cert(cert) => cert.run(),
        Command::Profile(manage) => manage.run(),
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            let message = color::plain(&format!("{error:#}"));
            eprintln!("{} {message}", color::error("tidelog:"));
            ExitCode::FAILURE
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn commands_without_example(command: &clap::Command, path: &str, missing: &mut Vec<String>) {
        let shown = command.get_after_help().map(ToString::to_string);
        if !shown.is_some_and(|help| help.starts_with("Example") && help.contains("tidelog ")) {
            missing.push(path.to_owned());
        }
        for inner in command.get_subcommands() {
            commands_without_example(inner, &format!("{path} {}", inner.get_name()), missing);
        }
    }

    #[test]
    fn the_help_of_every_command_has_an_example() {
        let mut missing = Vec::new();
        for command in command().get_subcommands() {
            commands_without_example(command, command.get_name(), &mut missing);
        }
        assert_eq!(missing, Vec::<String>::new());
    }

    #[test]
    fn the_definitions_of_the_commands_agree() {
        command().debug_assert();
    }

    fn arguments_without_help(command: &clap::Command, path: &str, missing: &mut Vec<String>) {
        let undocumented = command.get_arguments().filter(|a| a.get_help().is_none());
        missing.extend(undocumented.map(|argument| format!("{path}: {}", argument.get_id())));
        for inner in command.get_subcommands() {
            arguments_without_help(inner, &format!("{path} {}", inner.get_name()), missing);
        }
    }

    #[test]
    fn short_and_alternative_spellings_are_accepted() {
        for line in [
            "profile list --json",
            "profile describe prod",
            "config show --json",
            "log list data --json",
            "log dump data -o 5 -n 1",
            "log dump data --offset 5 --limit 1",
            "topic show orders",
            "consume orders --since 1h --until 5m",
            "txn list --longer-than 5m",
            "txn list --longer-than 60000",
        ] {
            let parsed = command().try_get_matches_from(format!("tidelog {line}").split(' '));
            assert!(parsed.is_ok(), "{line}: {parsed:?}");
        }
    }

    #[test]
    fn every_argument_has_help() {
        let mut missing = Vec::new();
        arguments_without_help(&command(), "tidelog", &mut missing);
        assert_eq!(missing, Vec::<String>::new());
    }

    #[test]
    fn help_begins_with_examples_and_ends_with_shared_options() {
        let mut root = command();
        root.build();
        let produce = root.find_subcommand_mut("produce").unwrap();
        let help = produce.render_help().to_string();
        let order = [
            "Write ",
            "Examples:",
            "Usage:",
            "--key-separator <TEXT>",
            help::SHARED,
            "--bootstrap",
        ];
        let positions: Vec<_> = order.iter().map(|part| help.find(part)).collect();
        assert!(positions.is_sorted() && positions[0].is_some(), "{help}");
        assert!(
            help.lines().all(|line| line.chars().count() <= 100),
            "{help}"
        );
    }
}

//! The `tidelog` binary: brokers, and the commands that work against them.

mod cert;
mod config;
mod dev;
mod frontends;
mod health;
mod log;
#[cfg(target_env = "gnu")]
mod names;
mod reasons;
mod start;

use clap::{ColorChoice, CommandFactory, FromArgMatches, Parser, Subcommand};
use std::process::ExitCode;
use tidelog_commands::{
    acl, arguments, bench, broker, cluster, color, completion, consume, group, help, produce,
    profile, queue, quota, token, topic, txn, unknown, user,
};

// Thousands of partitions mean millions of small allocations: jemalloc keeps them a third smaller.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// Read by jemalloc when it starts: unused memory goes back to the system within seconds, also in
/// an idle broker.
#[used]
#[unsafe(export_name = "_rjem_malloc_conf")]
static ALLOCATOR_OPTIONS: &[u8; 70] =
    b"background_thread:true,narenas:4,dirty_decay_ms:4000,muzzy_decay_ms:0\0";

/// A replicated commit log that any Kafka client can use.
#[derive(Debug, Parser)]
#[command(
    name = "tidelog",
    version,
    after_help = "Examples:\n  tidelog dev\n  tidelog produce greetings hello\n  \
                  tidelog consume greetings\n  tidelog group lag"
)]
struct Cli {
    /// Whether to write in colour; `auto` does on a terminal that has colours unless NO_COLOR is
    /// set
    #[arg(long, global = true, value_name = "WHEN", default_value = "auto", help_heading = help::SHARED)]
    color: ColorChoice,
    #[command(subcommand)]
    command: Command,
}

/// In the order of their help: what one does with records and groups, with clusters and brokers, who
/// may do what, and this machine's own.
#[derive(Debug, Subcommand)]
enum Command {
    /// Run a whole cluster on this machine, one process per broker
    Dev(dev::Dev),
    /// Create, list, describe, alter, move and delete topics
    Topic(topic::Topic),
    /// Write lines as records
    Produce(produce::Produce),
    /// Print the records of a topic
    Consume(consume::Consume),
    /// Look at consumer groups, and set or delete their offsets
    Group(group::Group),
    /// Look at queues (share groups), take records out, and bring dead letters back
    Queue(queue::Queue),
    /// Look at transactions
    Txn(txn::Txn),
    /// Measure how fast records are written and read
    Bench(bench::Bench),
    /// Look at the cluster
    Cluster(cluster::Cluster),
    /// Look at brokers, and change their settings while they run
    Broker(broker::Broker),
    /// Give clusters names, and choose one
    Profile(profile::Manage),
    /// List, add and remove users, and change their passwords
    User(user::User),
    /// Create, list, renew and expire delegation tokens
    Token(token::Token),
    /// Say who may do what, and test it
    Acl(acl::Acl),
    /// Limit how much users, clients and addresses may ask of a broker
    Quota(quota::Quota),
    /// Run one broker
    Start(start::Start),
    /// Ask the broker on this machine whether it is well
    Health(health::Health),
    /// Look at settings
    #[command(
        subcommand,
        after_help = "Example:\n  tidelog config show --config broker.toml"
    )]
    Config(config::Config),
    /// Make certificates for brokers and clients
    #[command(
        subcommand,
        after_help = "Examples:\n  tidelog cert authority\n  tidelog cert broker kafka-1.example"
    )]
    Cert(cert::Cert),
    /// Look at the files of a broker that need not run, and verify them
    Log(log::Log),
    /// Print a script that completes commands in a shell
    Completion(completion::Completion),
    /// Print what may stand at the end of a command line; the scripts of `completion` ask it
    #[command(hide = true)]
    CompleteWords(completion::Complete),
    /// Write manual pages
    Man(completion::Man),
    /// Print the version, as --version does
    #[command(hide = true, after_help = "Example:\n  tidelog version")]
    Version,
}

/// All commands, as their help, manual pages and completion show them.
fn command() -> clap::Command {
    help::arrange(Cli::command())
}

fn main() -> ExitCode {
    let typed = arguments::in_order(std::env::args_os());
    let matches = command().try_get_matches_from(&typed);
    let matches = matches.unwrap_or_else(|e| unknown::explain(e, &command(), &typed).exit());
    let parsed = Cli::from_arg_matches(&matches);
    let cli = parsed.unwrap_or_else(|error| error.format(&mut command()).exit());
    color::choose(cli.color);
    #[cfg(target_env = "gnu")]
    if cfg!(target_feature = "crt-static") {
        names::look_up_hosts_without_libraries();
    }
    let done = match cli.command {
        Command::Start(start) => start.run(),
        Command::Health(health) => health.run(),
        Command::Dev(dev) => dev.run(),
        Command::Config(config) => config.run(),
        Command::Topic(topic) => topic.run(),
        Command::Produce(produce) => produce.run(),
        Command::Consume(consume) => consume.run(),
        Command::Group(group) => group.run(),
        Command::Queue(queue) => queue.run(),
        Command::Log(log) => log.run(),
        Command::Broker(broker) => broker.run(),
        Command::Bench(bench) => bench.run(),
        Command::Completion(completion) => completion.run(),
        Command::CompleteWords(complete) => complete.run(command()),
        Command::Man(man) => man.run(command()),
        Command::Version => {
            print!("{}", command().render_version());
            Ok(())
        }
        Command::Txn(txn) => txn.run(),
        Command::Cluster(cluster) => cluster.run(),
        Command::User(user) => user.run(),
        Command::Token(token) => token.run(),
        Command::Acl(acl) => acl.run(),
        Command::Quota(quota) => quota.run(),
        Command::Cert(cert) => cert.run(),
        Command::Profile(manage) => manage.run(),
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            let said = color::plain(&format!("{error:#}"));
            eprintln!("{} {said}", color::error("tidelog:"));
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
        let silent = command.get_arguments().filter(|a| a.get_help().is_none());
        missing.extend(silent.map(|argument| format!("{path}: {}", argument.get_id())));
        for inner in command.get_subcommands() {
            arguments_without_help(inner, &format!("{path} {}", inner.get_name()), missing);
        }
    }

    #[test]
    fn every_argument_says_what_it_is() {
        let mut missing = Vec::new();
        arguments_without_help(&command(), "tidelog", &mut missing);
        assert_eq!(missing, Vec::<String>::new());
    }

    #[test]
    fn help_begins_with_examples_and_ends_with_what_commands_share() {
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
        let places: Vec<_> = order.iter().map(|part| help.find(part)).collect();
        assert!(places.is_sorted() && places[0].is_some(), "{help}");
        assert!(
            help.lines().all(|line| line.chars().count() <= 100),
            "{help}"
        );
    }
}

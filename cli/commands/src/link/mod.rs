//! `tidelog link`: manages the links by which a cluster mirrors another.

mod check;
mod differences;
mod options;
mod report;
mod resync;
mod switch;

use crate::output::Target;
use crate::partial::Partial;
use anyhow::{Result, ensure};
use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand};
use options::{Change, Settings, SkipAcls, Switch};
use tidelog_client::Admin;
use tidelog_ops::link::{self, Action, LinkRequest, LinkResponse};

#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  tidelog link create move --source old --topics '.*'\n  \
                  tidelog link describe move\n  tidelog link promote move"
)]
pub struct Link {
    #[command(flatten)]
    target: Target,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// List links with their state and lag
    #[command(after_help = "Example:\n  tidelog link list")]
    List,
    /// Start mirroring topics and committed offsets, or everything, from another cluster
    ///
    /// Creates nothing if the link could not mirror a topic that it selects.
    #[command(
        mut_arg("topics", |topics| topics.required_unless_present("everything")),
        after_help = "Examples:\n  tidelog link create move --source old --topics 'orders|users'\n  \
                      tidelog link create standby --source east --everything"
    )]
    Create {
        #[command(flatten)]
        change: Change,
        /// The source, as named by the brokers' settings link.source.PROFILE.*
        #[arg(long, value_name = "PROFILE")]
        source: String,
        /// Make this cluster the standby of a Tidelog cluster: also copy its queues, sessions, users and ACLs
        #[arg(long, conflicts_with_all = ["topics", "groups", "acls"])]
        everything: bool,
        #[command(flatten)]
        settings: Settings,
        #[command(flatten)]
        skip: SkipAcls,
        #[command(flatten)]
        partial: Partial,
    },
    /// Show a link's settings and warnings, and the state and lag of its topics
    #[command(after_help = "Example:\n  tidelog link describe move --partitions")]
    Describe {
        /// The link's name
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        link: String,
        /// Show each partition
        #[arg(long)]
        partitions: bool,
    },
    /// Say whether a failover now would be complete, and compare the records of both sides
    ///
    /// Changes nothing. Exits with 1 if anything is missing or differs.
    #[command(after_help = "Example:\n  tidelog link check standby")]
    Check(check::Check),
    /// Change what a link copies, or its throttle
    #[command(after_help = "Example:\n  tidelog link alter move --throttle 50MiB")]
    Alter {
        #[command(flatten)]
        change: Change,
        #[command(flatten)]
        settings: Settings,
        #[command(flatten)]
        skip: SkipAcls,
        #[command(flatten)]
        partial: Partial,
    },
    /// Stop copying; the mirrors stay read-only
    #[command(after_help = "Example:\n  tidelog link pause move")]
    Pause(Change),
    /// Continue copying, and check stopped mirrors again
    #[command(after_help = "Example:\n  tidelog link resume move")]
    Resume(Change),
    /// Copy the source's last records and offsets, then make the mirrors writable
    ///
    /// Stop the consumers first. A Tidelog source is sealed against writes. With Apache Kafka, stop the
    /// producers or pass --fence. A promotion that times out is cancelled, and lifts its fence.
    #[command(after_help = "Example:\n  tidelog link promote move --topic orders")]
    Promote {
        #[command(flatten)]
        switch: Switch,
        /// Deny writes to a Kafka source with an ACL, which does not stop super users
        #[arg(long)]
        fence: bool,
        /// The same as --allow-partial
        #[arg(long, hide = true)]
        force: bool,
        #[command(flatten)]
        skip: SkipAcls,
        #[command(flatten)]
        partial: Partial,
    },
    /// Make the mirrors writable without the source, and without the records not yet copied
    ///
    /// Refuses while the source is running; use `promote` then. Open transactions are aborted. Exits
    /// with 1 after the failover if it lists something that the link has not been copying.
    #[command(after_help = "Example:\n  tidelog link failover standby")]
    Failover {
        #[command(flatten)]
        switch: Switch,
        /// Make a sealed source writable again. Use this only if the promoted cluster is lost
        #[arg(long)]
        lift_seal: bool,
        /// Fail over although the source is running, so that both clusters accept writes
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        skip: SkipAcls,
        #[command(flatten)]
        partial: Partial,
    },
    /// Make this cluster, a former source, mirror the cluster that took over
    ///
    /// The patterns default to those of that cluster's link. Exits with 1 if a topic has diverged, or
    /// exists on both sides without being a copy.
    #[command(after_help = "Example:\n  tidelog link reverse standby --source west")]
    Reverse {
        #[command(flatten)]
        switch: Switch,
        /// The cluster that took over, as named by the brokers' settings link.source.PROFILE.*
        #[arg(long, value_name = "PROFILE")]
        source: String,
        #[command(flatten)]
        settings: Settings,
        #[command(flatten)]
        partial: Partial,
    },
    /// Save the records that only a stopped mirror has, then copy its diverged partitions again
    #[command(after_help = "Example:\n  tidelog link resync standby --topic orders --save tail")]
    Resync(resync::Resync),
    /// Delete a link whose topics are promoted, failed over or deleted
    #[command(after_help = "Example:\n  tidelog link delete move")]
    Delete(Change),
}

impl Link {
    /// # Errors
    /// Fails if the cluster rejects the request, or a switch does not finish.
    pub fn run(self) -> Result<()> {
        self.target
            .administer(async |admin, json| self.execute(admin, json).await)
    }

    async fn execute(&self, admin: &Admin, json: bool) -> Result<()> {
        let partial = self.command.partial();
        let request = match &self.command {
            Command::List => return report::list(&link::describe(admin, "").await?, json),
            Command::Describe { link, partitions } => {
                return report::describe(&link::describe(admin, link).await?, *partitions, json);
            }
            Command::Check(check) => return check.run(admin, json).await,
            Command::Resync(resync) => return resync.run(&self.target, admin).await,
            Command::Create {
                change,
                source,
                everything,
                settings,
                skip,
                ..
            } => LinkRequest {
                skips_acls: skip.skip_acls,
                copies_everything: *everything,
                ..settings.apply(change.request(Action::Create), Some(source))
            },
            Command::Alter {
                change,
                settings,
                skip,
                ..
            } => {
                ensure!(
                    *settings != Settings::default(),
                    "nothing to change; --help lists the settings"
                );
                LinkRequest {
                    skips_acls: skip.skip_acls,
                    ..settings.apply(change.request(Action::Alter), None)
                }
            }
            Command::Pause(change) => change.request(Action::Pause),
            Command::Resume(change) => change.request(Action::Resume),
            Command::Delete(change) => change.request(Action::Delete),
            Command::Promote {
                switch,
                fence,
                skip,
                ..
            } => LinkRequest {
                is_forced: partial.is_allowed(),
                skips_acls: skip.skip_acls,
                fences_with_acl: *fence,
                ..switch.request(Action::Promote)
            },
            Command::Failover {
                switch,
                lift_seal,
                force,
                skip,
                ..
            } => LinkRequest {
                skips_acls: skip.skip_acls,
                is_forced: *force,
                lifts_seal: *lift_seal,
                ..switch.request(Action::Failover)
            },
            Command::Reverse {
                switch,
                source,
                settings,
                ..
            } => settings.apply(switch.request(Action::Reverse), Some(source)),
        };
        change(admin, &request, partial, json).await
    }
}

impl Command {
    fn partial(&self) -> Partial {
        match self {
            Command::Promote { force: true, .. } => Partial::ALLOWED,
            Command::Create { partial, .. }
            | Command::Alter { partial, .. }
            | Command::Promote { partial, .. }
            | Command::Failover { partial, .. }
            | Command::Reverse { partial, .. } => *partial,
            _ => Partial::default(),
        }
    }
}

/// Sends a request that changes a link, and reports its result.
async fn change(admin: &Admin, request: &LinkRequest, partial: Partial, json: bool) -> Result<()> {
    let (action, name) = (request.action(), &request.link);
    let gaps =
        |response: &LinkResponse| Vec::from_iter(response.missing.iter().map(ToString::to_string));
    let refusal = format!("nothing was changed, because link {name} would be incomplete");
    // A failover and a reversal are too urgent to refuse, and the broker checks a promotion.
    if matches!(action, Action::Create | Action::Alter) {
        let trial = LinkRequest {
            is_dry_run: true,
            ..request.clone()
        };
        let planned = link::call(admin, &trial).await?;
        // An older broker would ignore the option, and create a link without topics.
        ensure!(
            !request.copies_everything || planned.links.iter().any(|link| link.copies_everything),
            "the cluster does not support --everything; upgrade it first"
        );
        if !partial.is_allowed() && !request.is_dry_run {
            partial.check(&refusal, &gaps(&planned))?;
        }
    }
    let mut response = link::call(admin, request).await?;
    let is_switch = matches!(action, Action::Promote | Action::Failover | Action::Reverse);
    if is_switch && !request.is_dry_run {
        switch::wait(admin, request, &mut response).await?;
    }
    report::change(request, &response, json)?;
    let outcome = match request.is_dry_run {
        true => refusal,
        false => format!("the change is made, but link {name} is incomplete"),
    };
    match action {
        // The broker has accepted these, and a repeated request lists them again.
        Action::Promote => Partial::ALLOWED,
        _ => partial,
    }
    .check(&outcome, &gaps(&response))
}

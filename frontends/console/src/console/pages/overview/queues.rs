//! The queues that have unfinished records.

use super::TOP_COUNT;
use super::diagnosis::{Problem, Severity};
use crate::console::format::counted;
use crate::console::pages::queues::declared::DeclaredQueues;
use crate::console::{PageRequest, encoded};
use crate::stats::Finding;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tidelog_ops::queue::{QueueDescription, load_queues};
use tidelog_ops::{SHARE, listing};
use tidelog_values::cold::ColdSort as _;
use tokio::time::{Instant, timeout};

/// The overview must load during an outage, too.
const TIME_LIMIT: Duration = Duration::from_secs(1);
const CONSUMERS_TIME_LIMIT: Duration = Duration::from_millis(200);
/// Queues whose depth is requested.
const QUEUES_MAX: usize = 200;

#[derive(Default)]
pub struct Backlogs {
    /// Ordered by depth, highest first.
    pub queues: Vec<QueueDescription>,
    /// Whether every queue has reported.
    pub is_complete: bool,
    declared: BTreeSet<String>,
    /// The consumers of protocols other than Kafka's, for the deepest queues.
    consumers: BTreeMap<String, usize>,
}

impl Backlogs {
    pub async fn find(request: &PageRequest) -> Backlogs {
        let found = timeout(TIME_LIMIT, Backlogs::request(request)).await;
        found.ok().flatten().unwrap_or_default()
    }

    async fn request(request: &PageRequest) -> Option<Backlogs> {
        let admin = request.admin().await.ok()?;
        let (mut groups, gap) = listing::groups(&admin).await.ok()?;
        let mut all_declared = DeclaredQueues::of(request);
        all_declared.add_to(&mut groups, gap.as_ref());
        let declared = all_declared.names();
        let queues = groups.into_iter().filter(|group| group.kind == SHARE);
        let mut names: Vec<String> = queues.map(|group| group.group_id).collect();
        let mut is_complete = gap.is_none() && names.len() <= QUEUES_MAX;
        names.truncate(QUEUES_MAX);
        let mut queues = Vec::new();
        for (_, queue) in load_queues(&admin, &names, &declared, all_declared.unlisted()).await {
            is_complete &= queue
                .as_ref()
                .is_ok_and(|queue| queue.partition_errors.is_empty());
            queues.extend(queue.ok().filter(|queue| queue.depth() > Some(0)));
        }
        queues.cold_sort_by_key(|queue| Reverse(queue.depth()));
        let (mut consumers, deadline) = (BTreeMap::new(), Instant::now() + CONSUMERS_TIME_LIMIT);
        for queue in queues.iter().take(TOP_COUNT) {
            let name = &queue.description.group_id;
            consumers.insert(name.clone(), all_declared.consumers(name, deadline).await);
        }
        Some(Backlogs {
            queues,
            is_complete,
            declared,
            consumers,
        })
    }

    pub fn workers(&self, queue: &QueueDescription) -> usize {
        let group = &queue.description;
        group.members.len() + self.consumers.get(&group.group_id).unwrap_or(&0)
    }

    /// One warning for all queues that have waiting records and no workers. Declared queues are
    /// exempt, because those for delays and dead letters never have workers.
    pub fn unattended(&self) -> Option<Problem> {
        let queues = self.queues.iter();
        let queues = queues.filter(|q| !self.declared.contains(&q.description.group_id));
        let queues = queues.filter(|q| q.description.members.is_empty() && q.waiting() > Some(0));
        let queues: Vec<&QueueDescription> = queues.collect();
        let waiting: i64 = queues.iter().filter_map(|queue| queue.waiting()).sum();
        let waiting = counted(waiting, "waiting record");
        let name = &queues.first()?.description.group_id;
        let (text, link) = match queues.len() {
            1 => (
                format!("Queue {name} has {waiting} and no workers"),
                (
                    format!("/ui/queues/{}", encoded(name)),
                    "Show queue".to_owned(),
                ),
            ),
            count => (
                format!("{count} queues have {waiting} and no workers"),
                ("/ui/queues".to_owned(), "Show queues".to_owned()),
            ),
        };
        Some(Problem {
            severity: Severity::Warning,
            text,
            remedy: "",
            link: Some(link),
        })
    }
}

/// One warning for each of the first declared queues whose dead letters wait.
pub async fn stuck(request: &PageRequest) -> Vec<Problem> {
    let declared = DeclaredQueues::of(request);
    let stuck = declared
        .stuck(QUEUES_MAX, Instant::now() + TIME_LIMIT)
        .await;
    let problems = stuck.into_iter().map(|(name, reason)| Problem {
        severity: Severity::Warning,
        text: format!("In queue {name}, {reason}"),
        remedy: "",
        link: Some((
            format!("/ui/queues/{}", encoded(&name)),
            "Show queue".to_owned(),
        )),
    });
    problems.take(TOP_COUNT).collect()
}

/// The warning for a finding about missing dead-letter targets.
pub fn missing_target(finding: &Finding) -> Option<Problem> {
    (finding.check == "dead-letters").then(|| Problem {
        severity: Severity::Warning,
        text: finding.problem.trim_end_matches('.').to_owned(),
        remedy: "",
        link: Some(("/ui/queues".to_owned(), "Show queues".to_owned())),
    })
}

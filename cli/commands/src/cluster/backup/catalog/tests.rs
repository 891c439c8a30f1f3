use super::entries::{Binding, Entries, Exchange, Forwarding, Part, Policy, Queue, Settings};
use super::selection::{self, Existing, PAUSE, Request, Selection};
use prost::Message as _;
use tidelog_catalog::records::SubscriptionRecord as Subscription;

/// Builds a catalog from lines such as `queue shop/jobs`, `exchange work` and `bind work jobs`.
fn catalog(lines: &[&str]) -> Entries {
    let mut part = Part::default();
    for line in lines {
        let words: Vec<_> = line.split(' ').collect();
        let (namespace, name) = words[1].split_once('/').unwrap_or(("/", words[1]));
        let (namespace, name) = (namespace.to_owned(), name.to_owned());
        let option = |key: &str| {
            let mut values = words.iter().filter_map(|word| word.strip_prefix(key));
            values.next().map(str::to_owned)
        };
        let settings = Some(Settings {
            dead_letter_exchange: option("dlx="),
            dead_letter_routing_key: option("key="),
            forwarding: option("handler=").map(|handler| Forwarding {
                handler,
                pause: option("pause="),
                ..Forwarding::default()
            }),
            ..Settings::default()
        });
        match words[0] {
            "namespace" => part.namespaces.push(name),
            "policy" => {
                let policy = Policy {
                    namespace,
                    name,
                    settings,
                    ..Policy::default()
                };
                part.policies.push(policy.encode_to_vec().into());
            }
            "exchange" => {
                let exchange = Exchange {
                    namespace,
                    name,
                    kind: option("fanout").is_some().into(),
                    is_logged: option("logged").is_some(),
                    alternate: option("alternate="),
                    ..Exchange::default()
                };
                part.exchanges.push(exchange.encode_to_vec().into());
            }
            "queue" | "log" => {
                let queue = Queue {
                    forwarded_exchange: (words[0] == "log").then(|| name.clone()),
                    namespace,
                    name,
                    stream: None,
                    settings,
                    resource: words[1].replace('/', "."),
                    subscription: option("topic=").map(|topic| Subscription {
                        topic,
                        ..Subscription::default()
                    }),
                    ..Queue::default()
                };
                part.queues.push(queue.encode_to_vec().into());
            }
            verb => {
                let binding = Binding {
                    namespace,
                    source: name,
                    destination: words[2].to_owned(),
                    is_to_exchange: verb == "chain",
                    ..Binding::default()
                };
                part.bindings.push(binding.encode_to_vec().into());
            }
        }
    }
    Entries::decode(&[part.encode_to_vec().into()]).unwrap()
}

/// The entries as a broker gets them, in the form `namespaces; policies; exchanges; queues; bindings`.
fn listed(entries: &Entries) -> String {
    let all = Entries::decode(&entries.encode()).unwrap();
    let mut kinds = [
        all.namespaces.clone(),
        all.policies.iter().map(|p| p.name.clone()).collect(),
        all.exchanges.iter().map(|e| e.name.clone()).collect(),
        all.queues.iter().map(|q| q.resource.clone()).collect(),
        Vec::from_iter((all.bindings.iter()).map(|b| format!("{}>{}", b.source, b.destination))),
    ];
    kinds.iter_mut().for_each(|names| names.sort());
    kinds.map(|names| names.join(" ")).join("; ")
}

fn request<'a>(topics: &[&'a str]) -> Request<'a> {
    Request {
        topics: topics.iter().copied().collect(),
        resumed_topics: &[],
        skipped_groups: &[],
        starts_forwarders: false,
    }
}

fn select(backup: &[&str], cluster: &[&str], topics: &[&str]) -> Selection {
    let existing = Existing {
        catalog: catalog(cluster),
        ..Existing::default()
    };
    selection::for_restore(&catalog(backup), &existing, &request(topics))
}

#[track_caller]
fn assert_warns(selection: &Selection, expected: &[&str]) {
    let warnings = &selection.warnings;
    let matches = warnings
        .iter()
        .zip(expected)
        .all(|(w, part)| w.contains(part));
    assert!(matches && warnings.len() == expected.len(), "{warnings:?}");
}

const ROUTED: [&str; 14] = [
    "exchange front",
    "exchange work",
    "exchange dead",
    "exchange unrelated",
    "queue jobs dlx=dead",
    "queue audit topic=jobs",
    "queue other",
    "queue failed",
    "chain front work",
    "chain work front",
    "bind work jobs",
    "bind work other",
    "bind dead failed",
    "bind unrelated other",
];

#[test]
fn a_queue_brings_its_subscriptions_and_the_missing_routes_to_and_from_it() {
    let selection = select(&ROUTED, &["queue other", "queue failed"], &["jobs"]);
    assert_eq!(
        listed(&selection.entries),
        "; ; dead front work; audit jobs; dead>failed front>work work>front work>jobs"
    );
    assert_warns(&selection, &[]);
}

#[test]
fn an_existing_exchange_gains_only_the_bindings_of_restored_queues() {
    let cluster = [
        "exchange work",
        "exchange dead",
        "queue other",
        "queue failed",
    ];
    let selection = select(&ROUTED, &cluster, &["jobs"]);
    assert_eq!(listed(&selection.entries), "; ; ; audit jobs; work>jobs");
}

#[test]
fn routes_that_cannot_be_restored_are_reported() {
    let selection = select(&ROUTED, &["exchange work fanout"], &["jobs"]);
    assert_eq!(listed(&selection.entries), "; ; dead; audit jobs; ");
    assert_warns(&selection, &["another type", "restored: \"failed\""]);
    let direct = ["queue jobs dlx= key=failed", "queue failed"];
    assert_warns(&select(&direct, &[], &["jobs"]), &["\"failed\""]);
    assert_warns(&select(&direct, &[], &["jobs", "failed"]), &[]);
}

#[test]
fn a_logged_exchange_comes_back_only_with_its_log() {
    let backup = [
        "exchange later logged",
        "log later",
        "queue jobs",
        "bind later jobs",
    ];
    let selection = select(&backup, &[], &["jobs"]);
    assert_eq!(listed(&selection.entries), "; ; ; jobs; ");
    assert_warns(&selection, &["delayed messages"]);
    let selection = select(&backup, &["queue jobs"], &["later"]);
    assert_eq!(listed(&selection.entries), "; ; later; later; later>jobs");
}

#[test]
fn policies_are_restored_only_where_nothing_is_in_use() {
    let backup = [
        "namespace shop",
        "namespace bank",
        "policy shop/short dlx=dead",
        "policy bank/long",
        "exchange shop/dead",
        "queue shop/jobs",
    ];
    let selection = select(&backup, &["queue other"], &["shop.jobs"]);
    assert_eq!(listed(&selection.entries), "shop; short; dead; shop.jobs; ");
    let selection = select(
        &backup,
        &["namespace shop", "queue shop/other"],
        &["shop.jobs"],
    );
    assert_eq!(listed(&selection.entries), "shop; ; ; shop.jobs; ");
    assert_warns(&selection, &["policy \"short\" of namespace \"shop\""]);
}

#[test]
fn a_queue_whose_name_is_in_use_is_omitted_with_its_bindings() {
    let backup = [
        "namespace shop",
        "queue shop/jobs",
        "bind shop/amq.topic jobs",
        "queue audit topic=shop.jobs",
        "queue bank.audit topic=shop.jobs",
    ];
    let cluster = ["queue shop.cart", "queue audit", "namespace bank"];
    let selection = select(&backup, &cluster, &["shop.jobs"]);
    assert!(selection.entries.encode().is_empty());
    assert_eq!(selection.omitted, ["shop.jobs", "audit", "bank.audit"]);
    assert_warns(
        &selection,
        &["\"shop.cart\"", "a queue of that name", "\"bank\""],
    );
}

#[test]
fn forwarders_are_paused_unless_they_are_started_or_skipped() {
    let backup = [
        "queue hook topic=events handler=webhook",
        "queue gone topic=events handler=webhook pause=410",
        "queue events handler=service-bus",
    ];
    let pauses = |selection: &Selection| {
        let queues = Entries::decode(&selection.entries.encode()).unwrap().queues;
        let forwardings = queues.iter().map(|queue| queue.forwarding().unwrap());
        Vec::from_iter(
            forwardings.map(|f| format!("{}:{}", f.handler, f.pause.as_deref().unwrap_or(""))),
        )
    };
    let selection = select(&backup, &[], &["events"]);
    assert_eq!(
        pauses(&selection),
        [
            &*format!("webhook:{PAUSE}"),
            "webhook:410",
            &*format!("service-bus:{PAUSE}")
        ]
    );
    assert_eq!(selection.paused, ["hook", "events"]);
    assert_warns(&selection, &[]);
    let request = Request {
        starts_forwarders: true,
        skipped_groups: &["gone".to_owned()],
        ..request(&["events"])
    };
    let selection = selection::for_restore(&catalog(&backup), &Existing::default(), &request);
    assert_eq!(pauses(&selection), ["webhook:", "service-bus:"]);
}

#[test]
fn a_backup_of_some_topics_has_no_other_queues_or_namespaces() {
    let all = catalog(&[
        "namespace shop",
        "policy shop/short",
        "exchange work",
        "queue jobs",
        "queue hook topic=events handler=webhook",
        "queue shop/jobs",
        "bind work jobs",
    ]);
    let kept = selection::for_backup(all, &["jobs"].into());
    assert_eq!(listed(&kept), "; ; work; jobs; work>jobs");
}

#[test]
fn a_queue_follows_the_route_of_its_dead_letters_across_parts() {
    let many = Vec::from_iter((0..2_000).map(|i| format!("queue {i:0100}")));
    let mut lines = vec!["queue jobs dlx=dead", "exchange dead", "queue failed"];
    lines.extend(many.iter().map(String::as_str));
    lines.push("bind dead failed");
    let parts = catalog(&lines).encode();
    assert!(parts.len() > 2 && parts.iter().all(|part| part.len() <= 128 << 10));
    let first = Entries::decode(&parts[..1]).unwrap();
    assert_eq!((first.exchanges.len(), first.bindings.len()), (1, 1));
    assert!(first.queues.iter().all(|queue| queue.name != "jobs"));
}

#[test]
fn only_the_priority_queues_of_an_older_backup_are_rewound() {
    for (is_new, max_priority, next) in [(false, Some(3), 0), (false, None, 5), (true, Some(3), 5)]
    {
        let queue = super::entries::Queue {
            resource: "jobs".to_owned(),
            settings: Some(super::entries::Settings {
                max_priority,
                ..Default::default()
            }),
            ..Default::default()
        };
        let part = super::entries::Part {
            queues: vec![prost::Message::encode_to_vec(&queue).into()],
            ..Default::default()
        };
        let mut manifest = super::Manifest::new(0, String::new());
        manifest.keeps_passed_messages = is_new;
        manifest.catalog = super::to_base64(&[prost::Message::encode_to_vec(&part).into()]);
        let group = serde_json::json!({
            "group": "jobs", "configs": {}, "offsets": [],
            "queue": [{"topic": "jobs", "partition": 0, "next": 5, "unfinished": []}],
        });
        manifest.groups.push(serde_json::from_value(group).unwrap());
        super::rewind_priority_queues(&mut manifest).unwrap();
        assert_eq!(manifest.groups[0].queue[0].next, next);
    }
}

#[test]
fn a_whole_restore_can_pause_the_running_forwarders() {
    let backup = catalog(&[
        "queue jobs",
        "queue hook handler=webhook",
        "queue gone handler=webhook pause=410",
    ]);
    let mut plan = super::CatalogPlan::default();
    let queues = Entries::decode(&plan.pause_forwarders(backup).unwrap())
        .unwrap()
        .queues;
    let pauses = queues
        .iter()
        .map(|queue| queue.forwarding()?.pause.as_deref());
    assert_eq!(Vec::from_iter(pauses), [None, Some(PAUSE), Some("410")]);
    assert_eq!(plan.paused, ["hook"]);
}

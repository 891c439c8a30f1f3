//! Tests routing, also against a model that scans all bindings.

use super::*;
use crate::Value;
use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;
use proptest::sample::select;

const NAMES: [&str; 4] = ["e0", "e1", "e2", "e3"];

struct TestExchange {
    kind: ExchangeKind,
    router: Router,
    alternate: Option<&'static str>,
    forwarder: Option<QueueId>,
    /// What the router should contain.
    bindings: Vec<(Target, String, Table)>,
}

/// The exchanges of `NAMES`, and queues that are named by their ids.
struct Exchanges(Vec<TestExchange>);

impl Exchanges {
    fn of(kind: ExchangeKind, bindings: &[(u64, &str)]) -> Exchanges {
        let mut router = Router::new(kind);
        for (queue, key) in bindings {
            let bound = router.bind(Target::Queue(QueueId(*queue)), key, &Table::new());
            bound.expect("a valid binding");
        }
        Exchanges(vec![TestExchange {
            kind,
            router,
            alternate: None,
            forwarder: None,
            bindings: Vec::new(),
        }])
    }

    fn find(&self, name: &str) -> Option<&TestExchange> {
        self.0.get(NAMES.iter().position(|other| *other == name)?)
    }

    fn queues(&self, key: &str) -> Vec<u64> {
        let queues = route_fully(
            self,
            (NAMES[0], Origin::Publisher),
            &[key],
            &Message::default(),
        );
        queues.iter().map(|queue| queue.0).collect()
    }

    /// Routes by scanning all bindings, until no further exchange is reached.
    fn model(&self, origin: Origin, keys: &[&str], properties: &Table) -> Vec<QueueId> {
        let mut reached = BTreeSet::from([Target::Exchange(NAMES[0].into())]);
        for _ in 0..=NAMES.len() {
            for target in reached.clone() {
                let Target::Exchange(name) = target else {
                    continue;
                };
                let Some(exchange) = self.find(&name) else {
                    continue;
                };
                if let Some(forwarder) = exchange.forwarder
                    && (origin, &*name) != (Origin::Log, NAMES[0])
                    && properties.iter().any(|(name, _)| name == "x-delay")
                {
                    reached.insert(Target::Queue(forwarder));
                    continue;
                }
                let bindings = exchange.bindings.iter();
                let matching = bindings.filter(|(_, key, arguments)| match exchange.kind {
                    ExchangeKind::Direct => keys.contains(&key.as_str()),
                    ExchangeKind::Topic => keys.iter().any(|k| fits(&split(key), &split(k))),
                    ExchangeKind::Headers => has_headers(arguments, properties),
                    _ => true,
                });
                let targets: Vec<_> = matching.map(|binding| binding.0.clone()).collect();
                let alternate = exchange.alternate.filter(|_| targets.is_empty());
                reached.extend(alternate.map(|name| Target::Exchange(name.into())));
                reached.extend(targets);
            }
        }
        let queue = |target| match target {
            Target::Queue(queue) => Some(queue),
            Target::Exchange(_) => None,
        };
        reached.into_iter().filter_map(queue).collect()
    }
}

impl Topology for Exchanges {
    fn hop(&self, exchange: &str) -> Option<Hop<'_>> {
        self.find(exchange).map(|exchange| Hop {
            router: &exchange.router,
            alternate: exchange.alternate,
            forwarder: exchange.forwarder,
        })
    }

    fn queue_id(&self, queue: &str) -> Option<QueueId> {
        queue.parse().ok().map(QueueId)
    }
}

fn split(key: &str) -> Vec<&str> {
    match key {
        "" => Vec::new(),
        _ => key.split('.').collect(),
    }
}

fn fits(pattern: &[&str], key: &[&str]) -> bool {
    match (pattern, key) {
        (["#", rest @ ..], _) => (0..=key.len()).any(|skipped| fits(rest, &key[skipped..])),
        ([first, rest @ ..], [word, more @ ..]) => [*word, "*"].contains(first) && fits(rest, more),
        _ => pattern.is_empty() && key.is_empty(),
    }
}

fn has_headers(arguments: &Table, properties: &Table) -> bool {
    let mode = arguments.iter().find(|(name, _)| name == "x-match");
    let mode = mode.and_then(|(_, mode)| mode.as_str()).unwrap_or("all");
    let counts = |name: &str| name != "x-match" && (name != "x-a" || mode.ends_with("-x"));
    let conditions = arguments.iter().filter(|(name, _)| counts(name));
    let mut results = conditions.map(|(name, expected)| {
        let found = properties.iter().find(|(other, _)| other == name);
        found.is_some_and(|(_, value)| {
            *expected == Value::Null || expected.as_integer() == value.as_integer()
        })
    });
    match mode.starts_with("all") {
        true => results.all(|holds| holds),
        false => results.any(|holds| holds),
    }
}

fn key() -> impl Strategy<Value = String> {
    vec(select(vec!["a", "a", "b", "", "*", "#"]), 0..5).prop_map(|words| words.join("."))
}

fn table() -> impl Strategy<Value = Table> {
    let name = select(vec!["a", "b", "x-a"]).prop_map(str::to_owned);
    let value = select(vec![Value::Null, Value::I8(1), Value::U32(1), Value::I8(2)]);
    vec((name, value), 0..3)
}

prop_compose! {
    fn binding()(
        target in 0..10_usize,
        key in key(),
        mut arguments in table(),
        mode in option::of(select(vec!["all", "any", "all-with-x", "any-with-x"])),
    ) -> (Target, String, Table) {
        arguments.extend(mode.map(|mode| ("x-match".to_owned(), Value::text(mode))));
        let exchange = NAMES.get(target).map(|name| Target::Exchange((*name).into()));
        (exchange.unwrap_or(Target::Queue(QueueId(target as u64))), key, arguments)
    }
}

proptest! {
    #[test]
    fn routing_agrees_with_a_scan(
        exchanges in vec((0..5_usize, option::of(select(NAMES.to_vec())), 0..8, vec((binding(), 0..4), 0..12)), 1..5),
        messages in vec((vec(key(), 1..4), table(), any::<bool>(), any::<bool>()), 8),
    ) {
        use ExchangeKind::{Direct, Fanout, Headers, Topic};
        let mut all = Exchanges(Vec::new());
        for (kind, alternate, logged, candidates) in exchanges {
            let kind = [Direct, Fanout, Headers, Topic, Topic][kind];
            let (mut router, mut rebuilt) = (Router::new(kind), Router::new(kind));
            let (mut bindings, mut removed) = (Vec::new(), Vec::new());
            for (binding, fate) in candidates {
                if !bindings.contains(&binding) && !removed.contains(&binding) {
                    router.bind(binding.0.clone(), &binding.1, &binding.2).expect("a valid binding");
                    if fate == 0 { &mut removed } else { &mut bindings }.push(binding);
                }
            }
            for (target, key, arguments) in &removed {
                router.unbind(target, key, arguments);
            }
            for (target, key, arguments) in &bindings {
                rebuilt.bind(target.clone(), key, arguments).expect("a valid binding");
            }
            prop_assert_eq!(&router, &rebuilt);
            let forwarder = (logged == 0).then_some(QueueId(100 + all.0.len() as u64));
            all.0.push(TestExchange { kind, router, alternate, forwarder, bindings });
        }
        for (keys, mut properties, is_logged, is_delayed) in messages {
            properties.extend(is_delayed.then(|| ("x-delay".to_owned(), Value::I32(5))));
            let keys: Vec<&str> = keys.iter().map(String::as_str).collect();
            let origin = if is_logged { Origin::Log } else { Origin::Publisher };
            let routed = route_fully(&all, (NAMES[0], origin), &keys, &Message { properties: properties.clone(), ..Message::default() });
prop_assert_eq!(routed, all.model(origin, &keys, &properties));
        }
    }
}

#[test]
fn the_default_exchange_routes_to_the_named_queues() {
    let mut all = Exchanges::of(ExchangeKind::Direct, &[]);
    let keys = ["7", "missing", "3", "7"];
    let routed = route_fully(&all, ("", Origin::Publisher), &keys, &Message::default());
    assert_eq!(routed, [QueueId(3), QueueId(7)]);
    all.0[0].alternate = Some("");
    assert_eq!(all.queues("7"), [7]);
}

#[test]
fn wildcards_do_not_backtrack() {
    let pattern = "#.a.".repeat(63) + "b";
    let deepest = ".".repeat(BINDING_KEY_BYTES_MAX);
    let mut all = Exchanges::of(ExchangeKind::Topic, &[(1, &pattern), (2, &deepest)]);
    assert!(all.queues(&"a.".repeat(127)).is_empty());
    assert_eq!(all.queues(&("a.".repeat(127) + "b")), [1]);
    assert_eq!(all.queues(&deepest), [2]);
    let router = &mut all.0[0].router;
    router.unbind(&Target::Queue(QueueId(2)), &deepest, &Table::new());
    assert!(all.queues(&deepest).is_empty());
}

#[test]
fn hashing_follows_the_weights_and_moves_keys_only_to_a_new_queue() {
    let two = Exchanges::of(ExchangeKind::Hash, &[(1, "1"), (2, "3")]);
    let three = Exchanges::of(ExchangeKind::Hash, &[(1, "1"), (2, "3"), (3, "4")]);
    let mut counts = [0_u32; 4];
    for key in (0..8_000).map(|n| n.to_string()) {
        let (before, after) = (two.queues(&key), three.queues(&key));
        assert!(before.len() == 1 && (after == before || after == [3]));
        counts[after[0] as usize] += 1;
    }
    for (count, expected) in counts.iter().zip([0, 1_000, 3_000, 4_000]) {
        assert!(count.abs_diff(expected) < 200, "{counts:?}");
    }
}

#[test]
fn unsuitable_bindings_are_refused() {
    let mode = vec![("x-match".to_owned(), Value::text("most"))];
    let long = "a".repeat(BINDING_KEY_BYTES_MAX + 1);
    for (kind, key, arguments) in [
        (ExchangeKind::Hash, "0", Table::new()),
        (ExchangeKind::Hash, "heavy", Table::new()),
        (ExchangeKind::Headers, "", mode),
        (ExchangeKind::Topic, &long, Table::new()),
    ] {
        let mut router = Router::new(kind);
        let bound = router.bind(Target::Queue(QueueId(1)), key, &arguments);
        assert!(bound.is_err() && router == Router::new(kind), "{key}");
    }
}

#[test]
fn a_binding_with_a_selector_needs_its_key_and_its_selector_to_match() {
    let selector = |sql: &str| vec![(FILTER_ARGUMENT.to_owned(), crate::Value::text(sql))];
    let (mut router, target) = (Router::new(ExchangeKind::Topic), Target::Queue(QueueId(1)));
    assert!(
        router
            .bind(target.clone(), "a.*", &selector("n >"))
            .is_err()
    );
    assert_eq!(
        router.bind(target.clone(), "a.*", &selector("n > 1")),
        Ok(())
    );
    for (key, n, expected) in [("a.b", 2, 1), ("a.b", 1, 0), ("b.b", 2, 0)] {
        let properties = vec![("n".to_owned(), crate::Value::I32(n))];
        let mut found = Vec::new();
        let message = Message {
            properties,
            ..Message::default()
        };
        router.select((&[key], &message), &mut found, &mut Steps::new(usize::MAX));
        assert_eq!(found.len(), expected, "{key} {n}");
    }
    router.unbind(&target, "a.*", &selector("n > 1"));
    assert_eq!(router, Router::new(ExchangeKind::Topic));
}

fn route_fully(
    topology: &impl Topology,
    start: (&str, Origin),
    keys: &[&str],
    message: &Message,
) -> Vec<QueueId> {
    route(topology, start, keys, message, Steps::new(usize::MAX)).expect("enough steps")
}

#[test]
fn routing_ends_when_its_steps_are_used_up() {
    let mut router = Router::new(ExchangeKind::Topic);
    for number in 0..40 {
        let key = format!("#.{number}.{}z", "#.".repeat(120));
        let bound = router.bind(Target::Queue(QueueId(number)), &key, &Table::new());
        assert_eq!(bound, Ok(()));
    }
    let key = Vec::from_iter((0..50_000).map(|word| (word % 40).to_string())).join(".") + ".z";
    let select = |steps| {
        let (message, mut found) = (Message::default(), Vec::new());
        router.select((&[&key], &message), &mut found, &mut Steps::new(steps))?;
        Some(found.len())
    };
    assert_eq!(select(100_000), None);
    assert_eq!(select(10_000_000), Some(40), "adjacent hashes count once");
}

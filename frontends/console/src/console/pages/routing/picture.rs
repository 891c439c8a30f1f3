//! Lays out the route that the messaging core has explained, from left to right.

use std::collections::HashMap;
use std::sync::Arc;
use tidelog_messaging::RouteStep;
use tidelog_messaging::catalog::{Binding, Destination, Exchange, ExchangeKind};
use tidelog_messaging::routing::Passage;

const NODES_MAX: usize = 60;
/// The characters that fit in a box.
const TEXT_CHARS_MAX: usize = 26;
/// The size of a box in `exchange.html`, and the distance from one to the next.
const BOX: (usize, usize) = (230, 52);
const STEP: (usize, usize) = (290, 66);

pub struct Node {
    pub name: String,
    /// The exchange's type, or `queue`.
    pub kind: String,
    /// Why the message gets here.
    pub reason: String,
    pub is_queue: bool,
    pub x: usize,
    pub y: usize,
}

impl Node {
    pub fn first_line(&self) -> String {
        shortened(&self.name)
    }

    pub fn second_line(&self) -> String {
        shortened(&format!("{} · {}", self.kind, self.reason))
    }
}

#[derive(Default)]
pub struct Picture {
    pub nodes: Vec<Node>,
    /// SVG paths.
    pub edges: Vec<String>,
    pub width: usize,
    pub height: usize,
    pub is_cut: bool,
}

impl Picture {
    /// The result in words.
    pub fn summary(&self) -> String {
        let queues = self.nodes.iter().filter(|node| node.is_queue);
        let names: Vec<&str> = queues.map(|node| &*node.name).collect();
        let rest = if self.is_cut { ", and further" } else { "" };
        match names.join(", ") {
            names if names.is_empty() && !self.is_cut => "The message reaches no queue.".to_owned(),
            names => format!("The message reaches {names}{rest}."),
        }
    }

    /// Adds a box below the others of its column, and returns its index.
    fn add(&mut self, mut node: Node, x: usize) -> usize {
        let above = self.nodes.iter().filter(|other| other.x == x).count();
        (node.x, node.y) = (x, 1 + above * STEP.1);
        self.width = self.width.max(node.x + BOX.0 + 1);
        self.height = self.height.max(node.y + BOX.1 + 1);
        self.nodes.push(node);
        self.nodes.len() - 1
    }

    /// Draws only edges to the next column, because a box gets one copy of the message.
    fn connect(&mut self, from: usize, to: usize) {
        let (from, to) = (&self.nodes[from], &self.nodes[to]);
        let (x1, y1, x2, y2) = (from.x + BOX.0, from.y + BOX.1 / 2, to.x, to.y + BOX.1 / 2);
        let middle = x1.midpoint(x2);
        let edge = format!("M{x1} {y1}C{middle} {y1} {middle} {y2} {x2} {y2}m-7 -5l7 5l-7 5");
        if to.x == from.x + STEP.0 && !self.edges.contains(&edge) {
            self.edges.push(edge);
        }
    }
}

fn shortened(text: &str) -> String {
    match text.chars().count() > TEXT_CHARS_MAX {
        true => text.chars().take(TEXT_CHARS_MAX - 1).chain(['…']).collect(),
        false => text.to_owned(),
    }
}

pub fn label(exchange: &str) -> &str {
    match exchange {
        "" => "(default)",
        name => name,
    }
}

pub fn kind_name(exchange: &Exchange) -> String {
    let kind = match exchange.kind {
        ExchangeKind::Direct => "direct",
        ExchangeKind::Fanout => "fanout",
        ExchangeKind::Topic => "topic",
        ExchangeKind::Headers => "headers",
        ExchangeKind::Hash => "hash",
    };
    match exchange.is_logged {
        true => format!("delayed {kind}"),
        false => kind.to_owned(),
    }
}

/// The exchanges and bindings that the user may see, from which the boxes get their labels.
pub struct Topology<'a> {
    exchanges: HashMap<&'a str, &'a Exchange>,
    bindings: &'a [Binding],
}

impl<'a> Topology<'a> {
    pub fn new(exchanges: &'a [Arc<Exchange>], bindings: &'a [Binding]) -> Self {
        Topology {
            exchanges: exchanges.iter().map(|e| (&*e.name, &**e)).collect(),
            bindings,
        }
    }

    fn reason(&self, step: &RouteStep) -> String {
        let kind = self.exchanges.get(&*step.source).map(|it| it.kind);
        let reason = match (step.passage, kind) {
            (Passage::Name, _) => "by name",
            (Passage::Alternate, _) => "alternate",
            (_, Some(ExchangeKind::Fanout)) => "any key",
            (_, Some(ExchangeKind::Headers)) => "by headers",
            (_, Some(ExchangeKind::Hash)) => "by hash",
            _ => {
                let all = self.bindings.iter();
                let mut own =
                    all.filter(|it| it.source == step.source && it.destination == step.destination);
                match (own.next(), own.next()) {
                    (Some(only), None) => return format!("key {}", only.key),
                    _ => "by key",
                }
            }
        };
        reason.to_owned()
    }

    /// `None` for an exchange that is missing or hidden.
    fn node(&self, destination: &Destination, reason: String) -> Option<Node> {
        let (name, kind) = match destination {
            Destination::Queue(name) => (&**name, "queue".to_owned()),
            Destination::Exchange(name) => (label(name), kind_name(self.exchanges.get(&**name)?)),
        };
        Some(Node {
            name: name.to_owned(),
            kind,
            reason,
            is_queue: matches!(destination, Destination::Queue(_)),
            x: 0,
            y: 0,
        })
    }

    pub fn draw(&self, first: &Exchange, route: &[RouteStep]) -> Picture {
        let mut picture = Picture::default();
        // In the order of the picture's nodes.
        let mut reached = vec![Destination::Exchange(first.name.clone())];
        let Some(node) = self.node(&reached[0], "published".to_owned()) else {
            return picture;
        };
        picture.add(node, 1);
        for from in 0..NODES_MAX {
            let Some(Destination::Exchange(name)) = reached.get(from) else {
                continue;
            };
            let name = name.clone();
            for step in route.iter().filter(|step| step.source == name) {
                if let Some(to) = reached.iter().position(|other| *other == step.destination) {
                    picture.connect(from, to);
                } else if reached.len() == NODES_MAX {
                    picture.is_cut = true;
                    break;
                } else if let Some(node) = self.node(&step.destination, self.reason(step)) {
                    let to = picture.add(node, picture.nodes[from].x + STEP.0);
                    picture.connect(from, to);
                    reached.push(step.destination.clone());
                }
            }
        }
        picture
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn draw(route: impl IntoIterator<Item = (&'static str, Destination)>) -> Picture {
        let exchanges = ["events", "rest"].map(|name| {
            Arc::new(Exchange {
                name: name.to_owned(),
                ..Exchange::default()
            })
        });
        let route = route.into_iter().map(|(source, destination)| RouteStep {
            source: source.to_owned(),
            destination,
            passage: Passage::Binding,
        });
        Topology::new(&exchanges, &[]).draw(&exchanges[0], &Vec::from_iter(route))
    }

    #[test]
    fn each_entry_of_a_cycle_has_one_box() {
        let exchange = |name: &str| Destination::Exchange(name.to_owned());
        let picture = draw([
            ("events", exchange("rest")),
            ("rest", exchange("events")),
            ("rest", Destination::Queue("orders".to_owned())),
            ("rest", Destination::Queue("orders".to_owned())),
        ]);
        assert_eq!(picture.summary(), "The message reaches orders.");
        assert_eq!((picture.nodes.len(), picture.edges.len()), (3, 2));
        assert_eq!(draw([]).summary(), "The message reaches no queue.");
    }

    #[test]
    fn a_large_picture_is_cut() {
        let picture = draw((0..1000).map(|n| ("events", Destination::Queue(format!("q{n}")))));
        assert_eq!((picture.nodes.len(), picture.is_cut), (NODES_MAX, true));
    }
}

//! The layout, which records where the messages of each MQTT topic name are stored now and were
//! stored earlier. A name moves when the routes change, or when its Kafka topic gets more
//! partitions.
//!
//! Each value of the routes is a *generation*. A subscription reads the topics of all generations
//! during which it has existed, each from the start of its generation. Before a broker writes a
//! name to a new partition, it records a *cut*, and sessions deliver the records before a cut
//! first. If a write was in flight during the change, the broker records another cut before it
//! acknowledges the write. Decision 0034 gives the reasons.

mod changes;
pub mod history;
#[cfg(test)]
mod tests;

pub use changes::{Layouts, Placement};

use crate::routes::{Route, Routes};
use crate::session::state::Offsets;
use history::{Cut, Generation, History, offset_of, offsets_of};
use prost::Message as _;
use std::collections::BTreeSet;
use tidelog_messaging::{Document, Topic};

/// The name of the document that stores the layout.
pub const DOCUMENT: &str = "mqtt-layout";

/// One version of the history.
pub struct Layout {
    /// The version of the document, or `None` until this broker has the cluster's metadata.
    pub version: Option<u64>,
    history: History,
    /// The parsed routes of each generation. Without a history, the list has only this broker's own
    /// routes.
    routes: Vec<Routes>,
}

impl Layout {
    pub fn new(document: Option<Document>, configured: &Routes) -> Layout {
        let version = document.as_ref().map(|document| document.version);
        let history = History::decode(document.unwrap_or_default().value).unwrap_or_default();
        let generations = history.generations.iter();
        let mut routes: Vec<Routes> = generations
            .map(|generation| generation.routes.parse::<Routes>().unwrap_or_default())
            .collect();
        if routes.is_empty() {
            routes.push(configured.clone());
        }
        Layout {
            version,
            history,
            routes,
        }
    }

    /// Returns whether the cluster has a history. Without one, each broker uses its own routes, and
    /// records no cuts.
    pub fn is_recorded(&self) -> bool {
        !self.history.generations.is_empty()
    }

    /// Returns the routes for new messages.
    pub fn routes(&self) -> &Routes {
        self.routes.last().expect("a layout has routes")
    }

    pub fn generation(&self) -> u64 {
        self.history.generation()
    }

    pub fn cuts(&self) -> &[Cut] {
        &self.history.cuts
    }

    pub fn has_former(&self) -> bool {
        self.routes.len() > 1
    }

    /// Returns the generations before the current one, newest first.
    pub fn former(&self) -> impl Iterator<Item = (&Generation, &Routes)> {
        self.history
            .generations
            .iter()
            .zip(&self.routes)
            .rev()
            .skip(1)
    }

    /// Returns the routes that a write may still follow.
    fn open_routes(&self) -> impl Iterator<Item = &Routes> {
        let open = self
            .former()
            .filter(|(generation, _)| !generation.is_closed);
        open.map(|(_, routes)| routes).chain([self.routes()])
    }

    /// Returns the topics that a write may still go to.
    pub fn open_topics(&self) -> BTreeSet<&str> {
        self.open_routes().flat_map(Routes::topics).collect()
    }

    /// Returns whether a write of a name that the filter matches may still go to the topic.
    pub fn is_open(&self, filter: &str, topic: &str) -> bool {
        self.open_routes()
            .any(|routes| routes.reaches(filter, topic))
    }

    /// Returns the topics of all generations.
    pub fn topics(&self) -> BTreeSet<&str> {
        self.routes.iter().flat_map(Routes::topics).collect()
    }

    /// Returns the topics that the filter reaches in any generation, beginning with those of the
    /// oldest generation.
    pub fn topics_reached_by(&self, filter: &str) -> Vec<&str> {
        let mut topics = Vec::new();
        for route in self
            .routes
            .iter()
            .flat_map(|routes| routes.reached_by(filter))
        {
            if !topics.contains(&route.topic.as_str()) {
                topics.push(route.topic.as_str());
            }
        }
        topics
    }

    /// Returns whether the newest routes that lead to the topic confine users to their subtrees of
    /// it.
    pub fn has_confined(&self, topic: &str) -> bool {
        let mut all = self.routes.iter().rev();
        let newest = all.find(|routes| routes.topics().any(|other| other == topic));
        newest.is_some_and(|routes| routes.confines(topic))
    }

    /// Returns whether any generation stores the name in the topic.
    pub fn has_routed(&self, name: &str, topic: &str) -> bool {
        let mut routes = self.routes.iter().filter_map(|routes| routes.of(name));
        routes.any(|route| route.topic == topic)
    }

    /// Returns the route under which the record at `offset` is a message of the topic name `name`.
    /// A record without such a route is not a message of that name, because a user who may write to
    /// one Kafka topic could otherwise forge the names of another.
    pub fn route_of(
        &self,
        name: &str,
        (topic, partition): (&Topic, usize),
        offset: i64,
    ) -> Option<&Route> {
        let applies = |generation: &Generation| {
            !generation.is_closed || offset < offset_of(&generation.ends, &topic.id, partition)
        };
        let former = self.former().filter(|(generation, _)| applies(generation));
        let all = [self.routes()]
            .into_iter()
            .chain(former.map(|(_, routes)| routes));
        let mut routes = all.filter_map(|routes| routes.of(name));
        routes.find(|route| route.topic == topic.name)
    }

    /// Returns the first generation after `since` in which the filter reaches the topic.
    pub fn first_reaching(&self, since: u64, filter: &str, topic: &str) -> Option<&Generation> {
        let mut all = self.history.generations.iter().zip(&self.routes);
        let found = all.find(|(it, routes)| it.number > since && routes.reaches(filter, topic));
        found.map(|(generation, _)| generation)
    }

    /// Returns whether the filter reaches the topic of `cursors` only in closed generations, and
    /// the cursors have passed all records of those generations.
    pub fn has_finished(&self, filter: &str, cursors: &Offsets) -> bool {
        let mut reaching = self
            .former()
            .filter(|(_, routes)| routes.reaches(filter, &cursors.topic));
        !self.is_open(filter, &cursors.topic)
            && reaching.next().is_some_and(|(newest, _)| {
                let ends = offsets_of(&newest.ends, &cursors.topic_id);
                ends.is_none_or(|ends| cursors.first_gap(&ends.offsets).is_none())
            })
    }

    /// Returns whether new writes to the topic keep the order of their names. They do if the last
    /// cut covers the current routes and all partitions of the topic, or if no name can have moved.
    fn orders(&self, topic: &Topic) -> bool {
        let last = self.cuts().last();
        let ends = last.and_then(|cut| offsets_of(&cut.ends, &topic.id));
        let partitions = ends.map_or(1, |ends| ends.offsets.len());
        last.map_or(0, |cut| cut.generation) == self.generation() && partitions >= topic.partitions
    }

    /// Returns whether a cut follows the partition's records before `end`.
    fn has_cut_after(&self, (topic, partition): (&Topic, usize), end: i64) -> bool {
        let mut cuts = self.cuts().iter().rev();
        cuts.any(|cut| offset_of(&cut.ends, &topic.id, partition) >= end)
    }

    /// Returns the number of the first cut after a record. If no cut follows the record yet, this
    /// is the number that the next cut will get.
    pub fn rank(&self, (topic, partition): (&Topic, usize), offset: i64) -> u64 {
        let mut cuts = self.cuts().iter();
        let first = cuts.find(|cut| offset < offset_of(&cut.ends, &topic.id, partition));
        first.map_or(self.history.next_cut_number(), |cut| cut.number)
    }
}

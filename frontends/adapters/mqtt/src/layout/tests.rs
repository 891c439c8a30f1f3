//! Tests the generations and cuts of the layout.

use super::*;

fn topic(name: &str, partitions: usize) -> Topic {
    Topic {
        name: name.to_owned(),
        id: [name.as_bytes()[0]; 16],
        partitions,
        recovery: 0,
    }
}

fn ends(name: &str, offsets: &[i64]) -> Offsets {
    Offsets::new(&topic(name, offsets.len()), offsets.to_vec())
}

fn layout(history: &History) -> Layout {
    let document = Document {
        version: 1,
        value: history.encode_to_vec().into(),
    };
    Layout::new(Some(document), &Routes::default())
}

/// Returns a history with the default routes, followed by a generation that adds a route for
/// alarms.
fn rerouted() -> History {
    let mut history = History::default();
    history.add_generation("#=mqtt".to_owned(), Vec::new(), 0);
    let starts = vec![ends("alarms", &[3]), ends("mqtt", &[10])];
    history.add_generation("alarm/#=alarms,#=mqtt".to_owned(), starts, 0);
    history
}

#[test]
fn earlier_routes_apply_to_the_records_before_their_end() {
    let (mut history, mqtt) = (rerouted(), topic("mqtt", 1));
    let counts = |layout: &Layout, name: &str, offset: i64| {
        layout.route_of(name, (&mqtt, 0), offset).is_some()
    };
    assert!(counts(&layout(&history), "alarm/fire", 99));
    assert!(!layout(&history).has_finished("alarm/#", &ends("mqtt", &[99])));

    history.close_generations(vec![ends("alarms", &[4]), ends("mqtt", &[12])]);
    let closed = layout(&history);
    assert!(counts(&closed, "alarm/fire", 11) && !counts(&closed, "alarm/fire", 12));
    assert!(counts(&closed, "other", 12));
    assert!(
        closed
            .route_of("other", (&topic("alarms", 1), 0), 0)
            .is_none()
    );
    let finished = [("alarm/#", 11), ("alarm/#", 12), ("#", 12)]
        .map(|(filter, cursor)| closed.has_finished(filter, &ends("mqtt", &[cursor])));
    assert_eq!(finished, [false, true, false]);
}

#[test]
fn an_older_subscription_reads_a_new_topic_from_where_its_route_began() {
    let layout = layout(&rerouted());
    let generation = layout.first_reaching(0, "#", "alarms").unwrap();
    assert_eq!(offset_of(&generation.starts, &topic("alarms", 1).id, 0), 3);
    assert!(layout.first_reaching(1, "#", "alarms").is_none());
    assert!(layout.first_reaching(0, "other", "alarms").is_none());
    assert_eq!(layout.topics_reached_by("alarm/fire"), ["mqtt", "alarms"]);
}

#[test]
fn every_change_that_moves_names_needs_a_cut() {
    let mut history = History::default();
    history.add_generation("#=mqtt".to_owned(), Vec::new(), 0);
    let orders =
        |history: &History, partitions: usize| layout(history).orders(&topic("mqtt", partitions));
    assert!(orders(&history, 1) && !orders(&history, 2));
    history.add_cut(vec![ends("mqtt", &[5, 0])]);
    assert!(orders(&history, 2) && !orders(&history, 3));
    history.add_generation("#=mqtt:1".to_owned(), Vec::new(), 0);
    assert!(!orders(&history, 2));
    history.add_cut(vec![ends("mqtt", &[7, 2])]);
    assert!(orders(&history, 2));

    let (layout, mqtt) = (layout(&history), topic("mqtt", 2));
    let ranks = [(0, 4), (1, 0), (0, 6), (1, 2)]
        .map(|(partition, offset)| layout.rank((&mqtt, partition), offset));
    assert_eq!(ranks, [1, 2, 2, 3]);
    assert!(layout.has_cut_after((&mqtt, 0), 7) && !layout.has_cut_after((&mqtt, 0), 8));
}

#[test]
fn the_history_is_bounded() {
    let mut history = History::default();
    for number in 0..300 {
        history.add_generation(format!("#=t{number}"), Vec::new(), 0);
        history.close_generations(vec![ends("mqtt", &[number])]);
    }
    assert_eq!((history.generations.len(), history.cuts.len()), (64, 256));
    assert_eq!(
        (history.generation(), history.next_cut_number()),
        (299, 301)
    );
}

//! Which dead letters wait for a missing target.

use super::*;

#[test]
fn dead_letters_wait_for_an_exchange_only_if_it_was_set_at_version_10() {
    for (version, exchange, waits) in [(9, "", true), (9, "failed", false), (10, "failed", true)] {
        let mut queue = definition("/", "jobs");
        queue.settings.dead_letter_exchange = Some(exchange.to_owned());
        let mut image = image_at(10);
        if version == 10 {
            queue.attributes = image.with_awaited_target(Table::new(), &queue.settings);
        }
        declare(&mut image, queue, Storage::Own);
        let queue = image.catalog.queue("/", "jobs").unwrap();
        assert_eq!(
            image.dead_letters_wait(queue),
            waits,
            "{exchange:?} at {version}"
        );
    }
}

#[test]
fn version_11_keeps_the_dead_letters_of_older_queues() {
    let mut image = image_at(10);
    let (mut named, mut lossy) = (definition("/", "named"), definition("/", "lossy"));
    named.settings.dead_letter_exchange = Some("missing".to_owned());
    // Older brokers do not store this setting.
    lossy.settings.discards_dead_letters = true;
    for queue in [named, lossy] {
        declare(&mut image, queue, Storage::Own);
    }
    let waits = |image: &MetadataImage| {
        ["named", "lossy"]
            .map(|name| image.dead_letters_wait(image.catalog.queue("/", name).unwrap()))
    };
    assert_eq!(waits(&image), [false, false]);
    image.features.insert(METADATA_VERSION.to_owned(), 11);
    image.follow_version(0);
    assert_eq!(waits(&image), [true, true]);
}

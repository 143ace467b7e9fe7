//! Tests of the feed and of the progress of webhooks.

use super::deletion::random;
use super::world::{World, digest, image, repo, tag};
use portolan_meta::command::{Command, DeletionCommand, PutManifest};
use portolan_meta::events::{self, EventFilter, EventRow, EventType, FeedCommand, FeedRange, KEPT_EVENTS, KEPT_MS};
use portolan_meta::family::Family;
use portolan_meta::founding::recovered;
use portolan_meta::id::NodeId;
use portolan_meta::keyring::{DataKeyId, Sealed};
use portolan_meta::outcome::Outcome;
use portolan_meta::query;
use portolan_meta::view::{RowWrite, Writes};
use portolan_meta::webhook::{
    self, AttemptRow, DeliveryQueue, DeliveryRecord, DeliveryRow, WebhookChange, WebhookName, WebhookRow,
};
use proptest::prelude::{any, prop_assert_eq, proptest};

fn feed(world: &World) -> Vec<EventRow> {
    events::after(&world.state, 0, usize::MAX).unwrap()
}

fn delete(name: &str) -> Command {
    Command::DeleteManifest { repo: repo("app"), digest: digest(name), grace_ms: 0, by: String::new() }
}

fn change(world: &mut World, change: WebhookChange) -> Outcome {
    world.run(1, Command::Webhook { name: WebhookName::default(), change: Box::new(change) })
}

fn subscribe(world: &mut World) -> WebhookRow {
    let filter = EventFilter { types: vec![EventType::ImagePushed], ..EventFilter::default() };
    let target = Sealed { key: DataKeyId(String::new()), nonce: [0; 12], ciphertext: "".into() };
    change(world, WebhookChange::Set { row: Box::new(WebhookRow { filter, ..WebhookRow::default() }), target });
    webhook::webhooks(&world.state).unwrap().remove(0)
}

#[test]
fn each_change_has_one_event_from_level_3_on() {
    let expected = "manifest.pushed/push image.pushed/push image.pushed/push image.replicated/push \
        artifact.attached/push tag.deleted/ manifest.deleted/ image.pushed/restore";
    for (mut world, expected) in [(World::ready(), ""), (World::at_level_3(), expected)] {
        for (name, tags) in [("old", &[][..]), ("old", &["v1"]), ("new", &["v1"]), ("new", &["v1"]), ("new", &[])] {
            world.put_ok(image(name, &[], tags));
        }
        let mark = |world: &mut World, number| {
            let tags = vec![(repo("app"), tag("v1"), number); 2];
            world.run(1, Command::Feed(FeedCommand::MarkReplicated { regions: Vec::new(), tags }));
        };
        mark(&mut world, 2);
        assert!(feed(&world).len() <= 3, "the check of the old image does not count for the new one");
        mark(&mut world, 3);
        world.put_ok(PutManifest { subject: Some(digest("old")), ..image("note", &[], &[]) });
        world.run(1, delete("new"));
        let restore =
            DeletionCommand::Restore { repo: repo("app"), digest: digest("new"), tags: None, by: String::new() };
        world.run(1, Command::Deletion(Box::new(restore)));
        let name = |event: &EventRow| format!("{}/{}", event.kind.name(), event.cause.map_or("", |cause| cause.name()));
        assert_eq!(feed(&world).iter().map(name).collect::<Vec<_>>().join(" "), expected);
    }
}

#[test]
fn rejected_events_are_kept_from_level_4_on_until_a_success_or_their_expiry() {
    for (level, statuses, lost) in [(3, [200, 400, 400], 0), (4, [200, 400, 422], 2), (4, [400, 200, 400], 1)] {
        let mut world = World::at_level_3();
        world.run(1, Command::RaiseLevel { level });
        let row = subscribe(&mut world);
        for name in ["a", "b", "c"] {
            world.put_ok(image(name, &[], &["v1"]));
        }
        let attempts = feed(&world).into_iter().zip(statuses).map(|(event, status)| AttemptRow {
            event: event.id.to_string(),
            status: Some(status),
            error: (status != 200).then(String::new),
            ..AttemptRow::default()
        });
        let batch = DeliveryRecord {
            revision: row.revision,
            queue: DeliveryQueue::Feed,
            cursor: 3,
            attempts: attempts.collect(),
        };
        change(&mut world, WebhookChange::Record(batch));
        world.now_ms += KEPT_MS;
        world.run(1, Command::Feed(FeedCommand::Trim));
        let progress = webhook::progress(&world.state, &row).unwrap();
        assert_eq!((progress.lost, progress.kept), (lost, None), "level {level}: {statuses:?}");
    }
}

#[test]
fn removed_and_undone_events_invalidate_cursors() {
    let mut world = World::at_level_3();
    let row = subscribe(&mut world);
    for (name, tags) in [("a", &["v1"][..]), ("b", &[]), ("c", &["v1"]), ("d", &["v1"])] {
        world.now_ms += 10;
        world.put_ok(image(name, &[], tags));
    }
    let all = feed(&world);
    assert!(all.iter().all(|event| events::cursor_at(&world.state, event.at_ms + 1).unwrap() == event.id));
    world.now_ms = all[1].at_ms + KEPT_MS;
    world.run(1, Command::Feed(FeedCommand::Trim));
    assert_eq!(
        [1, 2, 3].map(|number| events::cursor(&world.state, number).unwrap()),
        [None, Some(all[1].id), Some(all[2].id)]
    );
    assert_eq!(
        webhook::progress(&world.state, &row).unwrap(),
        DeliveryRow { cursor: 2, lost: 1, ..DeliveryRow::default() }
    );
    world.state.write(&recovered(&world.state, NodeId(1), 9, 0).unwrap());
    assert_ne!(events::cursor(&world.state, 5).unwrap().unwrap().history, all[3].id.history);

    let mut range: FeedRange = events::range(&world.state).unwrap();
    range.last.number = 3 + KEPT_EVENTS;
    let rows = vec![RowWrite::Put(Family::Sys, events::RANGE.to_vec(), portolan_meta::codec::encode(&range))];
    world.state.write(&Writes { rows, ..Writes::default() });
    world.run(1, Command::Feed(FeedCommand::Trim));
    assert_eq!(feed(&world)[0], all[3]);
}

#[test]
fn a_late_record_moves_no_cursor_back_and_the_log_is_bounded() {
    let mut world = World::at_level_3();
    let old = subscribe(&mut world);
    change(&mut world, WebhookChange::Remove);
    let row = subscribe(&mut world);
    let failed = AttemptRow { error: Some("down".to_owned()), ..AttemptRow::default() };
    for (revision, cursor, attempts) in [
        (row.id, 0, vec![failed.clone()]),
        (row.id, 150, vec![AttemptRow::default(); 150]),
        (row.id, 0, vec![failed]),
        (old.id, 200, Vec::new()),
    ] {
        change(
            &mut world,
            WebhookChange::Record(DeliveryRecord { revision, queue: DeliveryQueue::Feed, cursor, attempts }),
        );
    }
    let (progress, log) =
        (webhook::progress(&world.state, &row).unwrap(), webhook::attempts(&world.state, &row).unwrap());
    assert_eq!((progress.cursor, progress.failure, log.len(), log[0].count), (150, None, 101, 2));
    assert!(matches!(change(&mut world, WebhookChange::Resume { skips: true }), Outcome::Refused(_)));
}

proptest! {
    #[test]
    fn replaying_the_feed_yields_the_tags(steps in any::<Vec<[u8; 3]>>()) {
        let mut world = World::at_level_3();
        for step @ [a, b, _] in steps {
            let (name, moved) = (format!("m{}", a % 4), format!("v{}", a % 3));
            let command = match b % 7 {
                0..=2 => Command::PutManifest(Box::new(image(&name, &[], &[&moved]))),
                3 => Command::DeleteTag { repo: repo("app"), tag: tag(&moved), by: String::new() },
                4 => delete(&name),
                _ => Command::Deletion(Box::new(random::command(step, world.now_ms))),
            };
            world.run(1, command);
        }
        for name in ["v0", "v1", "v2"].map(tag) {
            let last = feed(&world).into_iter().rfind(|event| event.tag.as_ref() == Some(&name));
            let stored = query::tag(&world.state, &repo("app"), &name).unwrap();
            prop_assert_eq!(last.and_then(|event| event.digest), stored.map(|row| row.digest));
        }
    }
}

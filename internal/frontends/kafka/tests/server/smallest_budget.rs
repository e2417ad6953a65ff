//! The backlogs of schedules and queues need no memory.

use ottla_protocol::ErrorCode;
use ottla_testing_internal::{TestBroker, eventually};

use crate::{
    share_groups::{Member, REJECT, configure},
    support::{batch, create, create_with, produce},
};

#[test]
fn more_than_the_budget_passes_through_a_schedule_a_queue_and_its_dead_letters() {
    const RECORDS: i64 = 36;
    let dir = tempfile::tempdir().unwrap();
    let broker = TestBroker::in_directory(dir.path(), &["memory.budget=32MiB"]);
    let client = &mut broker.client();
    let large = batch(&[&"x".repeat(1_000_000)]);
    let later = create_with(client, "later", 1, &[("schedule.target", "jobs")]);
    for offset in 0..RECORDS {
        assert_eq!(produce(client, 9, &later, 0, &large).base_offset, offset);
    }
    create_with(client, "dlq.jobs", 1, &[("errors.deadletterqueue.group.enable", "true")]);
    configure(
        client,
        &[
            ("share.record.lock.duration.ms", "60000"),
            ("errors.deadletterqueue.topic.name", "dlq.jobs"),
            ("errors.deadletterqueue.copy.record.enable", "true"),
        ],
    );
    let mut member = Member::join(&broker, "m", &create(client, "jobs", 1));
    for offset in 0..RECORDS {
        assert_eq!(member.take(1), [(offset, offset, 1)]);
    }
    assert_eq!(member.answer(&[(0..=RECORDS - 1, REJECT)]), ErrorCode::NONE);
    let letters = broker.broker().topics().named("dlq.jobs").unwrap().partitions[0].clone();
    assert!(eventually(|| letters.bounds().high_watermark.0 == RECORDS));
    assert!(letters.size() > 32 << 20, "the letters have copies");
}

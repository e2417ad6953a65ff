//! More groups lose records than the broker can remember.

use ottla_testing_internal::TestBroker;

use crate::{
    delete_records::delete,
    members::commit_one,
    support::{batch, create, produce},
};

#[test]
fn no_group_that_has_lost_its_records_is_called_healthy() {
    let broker = TestBroker::start(&[]);
    let mut client = broker.client();
    let topic = create(&mut client, "t", 1);
    (0..320).for_each(|it| commit_one(&mut client, &format!("g{it}"), &topic, 0, 0));
    produce(&mut client, 9, &topic, 0, &batch(&["a", "b", "c"]));
    broker.review_groups();
    delete(&mut client, 2, "t", &[(0, 3)]);
    for _ in 0..2 {
        broker.review_groups();
        let cases = |code| broker.broker().conditions().cases(code).len();
        assert!(cases("records-lost") > 0);
        assert_eq!(cases("lag-explained"), 0);
    }
}

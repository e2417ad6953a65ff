//! The commands for groups see the offsets that the broker gives a group.

use ottla_testing_internal::TestBroker;

use super::shell::Shell;

const LAG: &str = "ottla group list -o plain | cut -f5";

/// The group `g` has committed in topic `a`. `quiet` was created again since, and three records wait there.
fn start() -> (TestBroker, Shell) {
    let broker = TestBroker::start(&[]);
    let shell = Shell::new(broker.address());
    shell.check("for t in a quiet; do ottla topic create $t -p 1; ottla group reset-offsets g -t $t --to 0 -y; done &>/dev/null", "");
    shell.check("{ ottla topic delete quiet -y; ottla topic create quiet -p 1; } &>/dev/null", "");
    shell.check(&format!("seq 3 5 | ottla produce quiet -q; {LAG}"), "3");
    (broker, shell)
}

#[test]
fn a_position_wins_over_the_end() {
    let (_broker, shell) = start();
    shell.check("ottla consume quiet -g g --from end -n 3 2>/dev/null", "3\n4\n5");
}

#[test]
fn a_reset_of_all_topics_moves_a_position() {
    let (_broker, shell) = start();
    shell.check(
        "ottla group reset-offsets g --to end -y -o plain 2>/dev/null",
        "a\t0\t0\t0\t0\nquiet\t0\t3\t0\t0",
    );
}

#[test]
fn a_position_can_be_deleted() {
    let (_broker, shell) = start();
    shell.check(
        &format!("ottla group delete-offsets g -t quiet -y; {LAG}"),
        "Deleted the offset of quiet:0.\n0",
    );
}

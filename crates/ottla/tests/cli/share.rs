//! `consume --share` and `--group` with outputs that close, fail or block.

use ottla_testing_internal::TestBroker;

use super::shell::Shell;

/// The topic `jobs` has the lines that a command prints, and the group `g` starts at its beginning.
fn start(jobs: &str, settings: &str) -> (TestBroker, Shell) {
    let broker = TestBroker::start(&["group.share.min.record.lock.duration.ms=1000"]);
    let shell = Shell::new(broker.address());
    shell.check(&format!("ottla topic create jobs -p 1 >/dev/null; {jobs} | ottla produce jobs -q"), "");
    shell.check(
        &format!("ottla config set --group g share.auto.offset.reset=earliest {settings} >/dev/null"),
        "",
    );
    (broker, shell)
}

#[test]
#[cfg(target_os = "linux")]
fn records_that_nobody_has_read_stay_in_the_queue() {
    let (_broker, shell) = start("seq 7", "share.delivery.count.limit=2");
    shell.check("for _ in 1 2 3; do ottla consume jobs --share g &>/dev/full; done", "[exit 1]");
    shell.check("for _ in 1 2 3; do ottla consume jobs --share g | head -1; done", "1\n2\n3");
    // This reader leaves the newline of its second record in the pipe.
    shell.check("ottla consume jobs --share g | dd bs=1 count=3 status=none", "4\n5");
    shell.check("ottla consume jobs --share g -n 3 --batch 500", "5\n6\n7");
}

#[test]
#[cfg(target_os = "linux")]
fn a_consumer_group_commits_only_what_the_reader_has_taken() {
    let (_broker, shell) = start("seq 3000", "");
    shell.check("for _ in 1 2; do ottla consume jobs -g c | head -3 | xargs; done", "1 2 3\n4 5 6");
    // Later records come in larger writes, which can repeat.
    assert_eq!(shell.run("ottla consume jobs -g c | head -1500 | tail -1").trim(), "1506");
    let next: u32 = shell.run("ottla consume jobs -g c -n 1").trim().parse().unwrap();
    assert!((1007..=1507).contains(&next), "{next}");
    shell.check("ottla consume jobs -g c --until end | tail -1", "3000");
    shell.check("echo 3001 | ottla produce jobs -q; ottla consume jobs -g c -n 1", "3001");
}

#[test]
#[cfg(target_os = "linux")]
fn a_consumer_group_commits_nothing_for_a_program_that_never_reads() {
    let (_broker, shell) = start("seq 5", "");
    shell.check(
        "ottla consume jobs -g c -n 3 2>err | eventually 'grep Waiting err'; ottla consume jobs -g c -n 3 | xargs
        mkfifo pipe; exec 3<>pipe
        ottla consume jobs -g c -q >pipe & eventually 'read -t 0 <&3'; kill $!; wait $!; echo $?; ottla consume jobs -g c -n 1",
        "1 2 3\n130\n4",
    );
}

#[test]
fn a_failed_write_costs_one_delivery_of_one_record() {
    let (_broker, shell) = start("seq 3", "share.delivery.count.limit=2");
    let fail = || shell.check("trap '' XFSZ; ulimit -f 0; ottla consume jobs --share g &>out", "[exit 1]");
    for expected in ["1", "2", "3"] {
        fail();
        shell.check("ottla consume jobs --share g -n 1", expected);
    }
}

#[test]
fn a_write_that_fails_halfway_repeats_no_record_that_the_file_has() {
    let (_broker, shell) = start("seq 10001 10300", "");
    shell.check("trap '' XFSZ; ulimit -f 1; ottla consume jobs --share g >out 2>/dev/null", "[exit 1]");
    shell.check(
        "n=$(wc -l <out); head -n $n out >all; ottla consume jobs --share g -q -n $((300 - n)) --idle 20s >>all
        sort all | cmp - <(seq 10001 10300)",
        "",
    );
}

#[test]
fn a_file_gets_batches_but_no_record_beyond_the_count() {
    // With this limit, a record that a command acquires in vain is lost at the second time.
    let (_broker, shell) = start("seq 1500", "share.delivery.count.limit=2");
    shell.check(
        "for n in 700 20 40 740; do ottla consume jobs --share g -q -n $n --idle 20s >>out; done; seq 1500 | cmp - out",
        "",
    );
}

#[test]
fn locks_outlast_a_blocked_output() {
    // A record is larger than the pipe.
    let (_broker, shell) = start("printf '%0100000d\\n' 1 2 3 4", "share.record.lock.duration.ms=3000");
    let slow = "{ read -rn 1; sleep 4; tr -d 0; }";
    shell.check(&format!("ottla consume jobs --share g -n 4 --batch 2 | {slow}"), "1\n2\n3\n4");
    shell.check("ottla group list -o plain", "g\tshare\tEmpty\t0\t0");
}

#[test]
fn a_group_may_forbid_renewals() {
    let (_broker, shell) = start("echo 01", "share.renew.acknowledge.enable=false");
    shell.check("ottla consume jobs --share g -n 1 | { read -rn 1; sleep 0.6; cat; }", "1");
}

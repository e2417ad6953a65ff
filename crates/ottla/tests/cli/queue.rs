//! `ottla queue create`, `describe` and `retry`.

use ottla_testing_internal::TestBroker;

use super::shell::Shell;

const PARTS: &str = "queue q, with jobs in topic q and dead letters in dlq.q.";

fn start(settings: &[&str]) -> (TestBroker, Shell) {
    let broker = TestBroker::start(settings);
    let shell = Shell::new(broker.address());
    (broker, shell)
}

#[test]
fn a_dead_job_is_counted_and_sent_again_once() {
    let (_broker, shell) = start(&[]);
    shell.check("ottla queue describe", "There are no queues.");
    shell.check(
        "ottla queue create q -p 1; printf 'good\\nbad\\n' | ottla produce q -q",
        &format!("Created {PARTS}"),
    );
    shell.check(
        "ottla queue work q --idle 1s --reject-on 1 -- grep good",
        "good\nJob 1 of q:0 was rejected in delivery 1: exit code 1\nJobs accepted: 1, failed: 0, rejected: 1.",
    );
    shell.check("ottla consume dlq.q -n 1", "bad");
    shell.check("ottla queue retry q; ottla queue retry q -o plain", "Jobs sent again: 1.\nq\t0\t0");
    let counts = r#""unfinished":1,"running":0,"in_backoff":0,"accepted":1,"retried":0,"dead":1,"dropped":0,"deleted":0"#;
    shell.check(
        "ottla queue describe -o json",
        &format!(r#"[{{"queue":"q","members":0,{counts},"dead_letter_topic":"dlq.q","partitions":[{{"topic":"q","partition":0,{counts}}}]}}]"#),
    );
    shell.check("ottla queue work q --idle 1s -o plain -- grep bad", "bad\nq\t1\t0\t0");
}

#[test]
fn failures_in_several_partitions_pause_a_queue_and_describe_says_so() {
    let (_broker, shell) = start(&[]);
    let create =
        "ottla queue create q -p 2 --set share.retry.backoff.ms=1h --set share.retry.backoff.max.ms=1h";
    shell.check(create, &format!("Created {PARTS}"));
    for (partition, notes) in [
        (0, ""),
        (
            1,
            "Queue q has paused its retries, [..]\nThe last error: exit code 1\nRead the workers' logs. [..]",
        ),
    ] {
        shell.check(&format!("seq 5 | ottla produce q -p {partition} -q"), "");
        shell.check(
            "rm -f log; ottla queue work q -- false &>log & eventually 'grep \"Job 4 \" log'; kill $!; wait $!
            ottla queue describe q >/dev/null",
            notes,
        );
    }
}

#[test]
fn creating_again_completes_a_queue_and_keeps_its_progress_and_settings() {
    let (_broker, shell) = start(&[]);
    let unfinished = "ottla queue describe q -o plain 2>/dev/null | grep -v partitions | cut -f3";
    shell.check("ottla topic create q -p 1 >/dev/null; seq 3 | ottla produce q -q", "");
    shell.check(
        "ottla queue create q --set share.delivery.count.limit=0",
        "ottla: [..]\n  [..]\nThe queue is incomplete. [..]\n[exit 2]",
    );
    shell.check("ottla queue create q --set share.retry.backoff.ms=5s", &format!("Created {PARTS}"));
    shell.check("ottla config get -t q retention.wait.for.queues -o plain | cut -f2", "true");
    shell.check("ottla consume q --share q -n 1", "1");
    let kept = "Kept share.retry.backoff.ms=5000. A new queue has 1000.";
    shell.check("ottla queue create q", &format!("{kept}\nFound {PARTS}"));
    shell.check(unfinished, "2");

    shell.check("{ ottla topic add-partitions q 1; ottla topic delete dlq.q -y; } >/dev/null", "");
    shell
        .check("echo 4 | ottla produce q -p 1 -q; ottla queue create q", &format!("{kept}\nUpdated {PARTS}"));
    shell.check(unfinished, "3");
    shell.check("ottla topic list -o plain | cut -f1", "dlq.q\nq");
}

#[test]
fn a_queue_can_have_another_name_than_its_topic() {
    let (_broker, shell) = start(&[]);
    shell.check(
        "ottla topic create q -p 1 >/dev/null; echo 1 | ottla produce q -q; ottla consume q -g q -n 1",
        "1",
    );
    shell.check("ottla queue create q", "ottla: group q is a consumer group, and no queue\n  [..]\n[exit 2]");
    shell.check("ottla queue create mails -t q -o plain", "mails\tq\tdlq.mails\tcreated");
    shell.check("ottla queue create mails -o plain", "mails\tq\tdlq.mails\tunchanged");
    for command in ["describe mail", "retry mail", "work mail -- true"] {
        shell.check(
            &format!("ottla queue {command}"),
            "ottla: there is no queue mail\n  Did you mean mails?\n[exit 8]",
        );
    }
}

#[test]
fn a_retry_asks_before_other_groups_get_the_job_again() {
    let (_broker, shell) = start(&[]);
    shell.check(
        "{ ottla queue create q; ottla queue create archive -t q; ottla queue create unrelated; echo a | ottla produce q
        ottla consume q -g audit -n 1; ottla queue work q --idle 1s --reject-on 1 -- false; ottla consume dlq.q -n 1; } &>out
        ottla queue retry q",
        "ottla: nothing was changed\n  Other groups read the topic, and would get the jobs again too: archive, audit. \
         Retry 1 dead letter? Confirm with --yes.\n[exit 6]",
    );
    shell.check("ottla queue retry q --yes; ottla queue retry q", "Jobs sent again: 1.\nJobs sent again: 0.");
}

#[test]
fn a_queue_can_be_purged() {
    let (_broker, shell) = start(&[]);
    for purge in ["group reset-offsets q --to end", "topic delete-records q --before end"] {
        let script = format!(
            "ottla queue create q >out; echo old | ottla produce q -q; ottla {purge} --yes &>out
            echo new | ottla produce q -q; ottla queue work q --idle 1s -- grep . 2>out"
        );
        shell.check(&script, "new");
    }
    shell.check(
        "seq 3 | ottla produce q -q; for run in 1 2; do ottla topic delete-records q --before end --yes >out; done",
        "warning: this deletes up to 3 unfinished jobs of queue q.",
    );
}

#[test]
fn a_compacted_topic_takes_dead_letters_only_after_a_confirmation() {
    let (_broker, shell) = start(&[]);
    shell.check(
        "ottla topic create dlq.q --set cleanup.policy=compact >out; ottla queue create q",
        "ottla: nothing was changed\n  Topic dlq.q is compacted, [..] Confirm with --yes.\n[exit 6]",
    );
    shell.check("echo '[queues.q]' >f; ottla apply f &>out; echo $?; grep -c '! a dead letter' out", "6\n1");
    shell.check("ottla queue create q --yes &>out; ottla queue create q 2>out", &format!("Found {PARTS}"));
}

#[test]
fn the_commands_check_permissions() {
    let authorizer = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    let (_broker, shell) = start(&[authorizer, "allow.everyone.if.no.acl.found=true"]);
    shell.check("ottla queue create q >/dev/null; echo a | ottla produce q -q", "");
    shell.check(
        "ottla queue work q --idle 1s --reject-on 1 -- false 2>/dev/null; ottla consume dlq.q -n 1",
        "a",
    );
    for (topic, needed) in [("q", "WRITE"), ("dlq.q", "READ")] {
        shell.check(
            &format!("ottla acl add --user ANONYMOUS --topic {topic} --operation describe &>/dev/null"),
            "",
        );
        shell.check(
            "ottla queue retry q",
            &format!("ottla: [..]this needs {needed} on TOPIC {topic}\n  [..]\n[exit 7]"),
        );
    }
    shell.check("ottla queue work q -- true 2>/dev/null", "[exit 7]");
    shell.check("ottla acl add --user other --group q --operation read &>/dev/null", "");
    shell.check("ottla queue describe q 2>/dev/null", "[exit 7]");
}

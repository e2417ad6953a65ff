//! `ottla queue list`, `pause`, `purge`, `delete`, and the commands for single dead letters.

use ottla_server::Server;
use ottla_storage::{PendingRecord, QueueChange, RouteRow};
use ottla_testing_internal::{TestBroker, eventually};

use super::shell::Shell;

const WORK: &str = "ottla queue work q --idle 0s -o plain 2>>log";
const LIST: &str = "ottla queue list -o plain";
const LETTERS: &str = "ottla queue dead-letters q -o plain | cut -f1,4,5,6";

/// The queue `q` gives each job a single attempt.
fn prepare(bootstrap: impl ToString, flags: &str) -> Shell {
    let shell = Shell::new(bootstrap);
    shell.check(&format!("ottla queue create q --set share.delivery.count.limit=1 {flags} >/dev/null"), "");
    shell
}

fn start(settings: &[&str]) -> (TestBroker, Shell) {
    let broker = TestBroker::start(settings);
    let shell = prepare(broker.address(), "-p 1");
    (broker, shell)
}

/// A script that waits until the queue has this many open letters.
fn until_letters(count: usize) -> String {
    format!("eventually '{LIST} | cut -f6 | grep -x {count}'")
}

/// Runs a command at a terminal. It agrees to the first question after `meanwhile`, and refuses a second one.
fn answer_after(shell: &Shell, command: &str, meanwhile: &str) -> String {
    shell.run(&format!(
        "rm -f seen ended; await() {{ until [ -e ended ] || [ \"$(grep -sc y/N seen)\" = $1 ]; do sleep 0.05; done; }}
        {{ await 1; {{ {meanwhile}; }} >out 2>&1; echo y; await 2; echo n; }} |
            {{ timeout 100 script -qec 'ottla {command}' /dev/null >seen; touch ended; }}; cat seen"
    ))
}

#[test]
fn an_answer_covers_only_what_the_question_has_shown() {
    let (_broker, shell) = start(&[]);
    let produce = |count: usize| format!("seq {count} | ottla produce q -q");
    shell.check(&produce(2), "");
    let output = answer_after(&shell, "queue purge q", &produce(50));
    assert!(output.contains("Unfinished jobs: 2.") && output.contains("Jobs purged: 2."), "{output}");
    let output = answer_after(&shell, "queue delete q", &produce(500));
    assert!(output.contains("Unfinished jobs: 50.") && output.contains("Unfinished jobs: 550."), "{output}");
    shell.check(LIST, "q\tno workers\t0\t550\t0\t0");

    let recreate = format!("ottla topic delete q -y; ottla topic create q -p 1; {}", produce(600));
    let output = answer_after(&shell, "group reset-offsets new -t q --to end", &recreate);
    assert!(output.contains("A topic was created again") && !output.contains("committed"), "{output}");
    assert!(answer_after(&shell, "queue delete q", "true").contains("Deleted queue q"));
}

#[test]
fn the_commands_for_groups_turn_no_finished_job_or_foreign_record_into_a_job() {
    let (_broker, shell) = start(&[]);
    shell.check("ottla topic create other -p 2 >out; seq 3 | ottla produce other -p 1 -q", "");
    shell.check("echo a | ottla produce q -q; ottla queue purge q -y &>out", "");
    shell.check(
        "ottla group delete q -y",
        "ottla: [..]POLICY_VIOLATION\n  [..]would run again. Use `ottla queue delete`[..]\n[exit 1]",
    );
    let reset = "ottla group reset-offsets q -t other --to beginning -y";
    shell.check(
        reset,
        "ottla: the queue does not read topic other[..]\n  If you want that, add --share.\n[exit 2]",
    );
    shell.check(LIST, "q\tno workers\t0\t0\t0\t0");
    shell.check(&format!("{reset} --share &>out; {LIST}"), "q\tno workers\t0\t3\t0\t0");

    shell.check(
        "ottla group reset-offsets manual -t other:0 --to end -y &>out; ottla group list -o json 2>log",
        r#"[{"group":"manual",[..]"lag":0,"uncommitted":3},{"group":"q",[..]"#,
    );

    shell.check("ottla queue create unused -p 1 &>out; ottla group delete unused -y &>out", "");
    shell.check("ottla queue create bare -p 1 &>out; ottla topic delete bare -y &>out", "");
    shell.check(
        "ottla group reset-offsets bare -t other --to beginning -y",
        "ottla: the queue does not read topic other[..]\n  If you want that, add --share.\n[exit 2]",
    );
}

#[test]
fn a_copy_returns_to_a_smaller_topic_and_its_mark_lives_as_long_as_the_queue() {
    let broker = TestBroker::start(&[]);
    let shell = prepare(broker.address(), "-p 2");
    shell.check(
        &format!(
            "echo a | ottla produce q -q -p 1; ottla queue work q -- false 2>log & {}; kill $!; wait $!",
            until_letters(1)
        ),
        "",
    );
    shell.check("ottla topic delete q -y >out; ottla queue create q -p 1 &>out", "");
    shell.check("ottla queue retry q; ottla consume q --from beginning -n 1", "Jobs sent again: 1.\na");
    shell.check("ottla group list -o plain | grep resend | cut -f5", "-");
    for command in ["delete", "delete-offsets -t dlq.q", "reset-offsets --to 0"] {
        shell.check(
            &format!("ottla group {command} ottla-resend.q -y"),
            "ottla: [..]is internal[..]\n  [..]\n[exit 1]",
        );
    }
    shell.check("ottla queue delete q -y >out; eventually '! ottla group list | grep resend'", "");
}

#[test]
fn a_letter_says_why_and_is_retried_or_discarded_alone() {
    let (broker, shell) = start(&[]);
    let job = "sh -c 'read n; echo secret $n >&2; [ $n = 3 ] && kill -9 $$; exit $n'";
    shell.check(&format!("seq 4 | ottla produce q -q; {WORK} -- {job}; {}", until_letters(4)), "q\t0\t4\t0");
    let all = "0:0\t1\texit code 1\t1\n0:1\t1\texit code 2\t2\n0:2\t1\tsignal: 9 (SIGKILL)\t3\n0:3\t1\texit code 4\t4";
    shell.check(LETTERS, all);
    shell.check("ottla consume dlq.q --until end -o json | grep -c secret", "0\n[exit 1]");
    shell.check("ottla doctor | grep -c 'new dead letters'", "1\n[exit 6]");

    shell.check(
        "ottla queue retry q 0:2; ottla queue discard q 0:1",
        "Jobs sent again: 1.\nLetters discarded: 1.",
    );
    shell.check("ottla queue retry q 0:1 0:2 7:0", "ottla: letters that do not exist, [..]: 3\n[exit 8]");
    shell.check(&format!("{WORK} --error-output -- {job}; {}", until_letters(3)), "q\t0\t1\t0");
    shell.check(
        "ottla queue dead-letters q | tail -2; grep -c 'secret 3' log",
        "The error output of 0:4:\n  secret 3\n2",
    );
    shell.check("ottla queue retry q; ottla consume q --from 5 --until end", "Jobs sent again: 3.\n1\n4\n3");
    shell.check(&format!("{WORK} -- false; {}", until_letters(3)), "q\t0\t3\t0");
    shell.check("ottla queue discard q --all", "ottla: nothing was changed\n  Give up [..]\n[exit 6]");
    shell.check(
        "ottla queue discard q --all -y; ottla queue dead-letters q",
        "Letters discarded: 3.\nThe queue has no open dead letters.",
    );
    shell.check("ottla doctor | grep -c 'dead letters'", "0\n[exit 1]");
    assert!(broker.broker().conditions().cases("queue-dead-letters").is_empty());
}

#[test]
fn old_letters_are_only_counted_and_their_mark_never_expires() {
    let (broker, shell) = start(&["offsets.retention.check.interval.ms=100", "offsets.retention.minutes=1"]);
    let headers = ["group=q", "topic=q", "partition=0", "offset=0"].map(|it| it.split_once('=').unwrap());
    let headers = headers
        .map(|(name, value)| format!(r#"{{"name":"__dlq.errors.{name}","value":"{value}"}}"#))
        .join(",");
    let letter = format!(r#"{{"timestamp":1000,"value":"a","headers":[{headers}]}}"#);
    shell.check(&format!("for i in 1 2; do echo '{letter}'; done | ottla produce dlq.q --json -q"), "");
    shell.check("ottla doctor >out; echo $?; grep -c 'older than a day' out", "0\n1");
    assert_eq!(broker.broker().conditions().cases("queue-old-letters")[0].detail, "open letters: 2");

    // Both groups get a commit from 1970.
    let store = broker.broker().storage().groups();
    let topic = broker.broker().topics().named("dlq.q").unwrap().clone();
    shell.check("ottla group reset-offsets ordinary -t dlq.q --to 2 -y &>/dev/null", "");
    for group in ["ottla-resend.q", "ordinary"] {
        let mut rows =
            ottla_client::block_on(store.read_offsets("ordinary", vec![topic.offset_key(0)])).unwrap();
        rows.iter_mut().for_each(|row| row.committed_at.0 = 0);
        ottla_client::block_on(store.commit_offsets(group, rows)).unwrap();
    }
    shell.check("eventually '! ottla group list | grep ordinary'", "");
    shell.check(
        &format!("echo '{letter}' | ottla produce dlq.q --json -q; ottla queue retry q"),
        "Jobs sent again: 1.",
    );
}

#[test]
fn a_paused_queue_delivers_nothing_until_it_is_resumed() {
    let (broker, shell) = start(&[]);
    shell.check("ottla queue pause q; echo a | ottla produce q -q", "Paused queue q.");
    shell.check(LIST, "q\tpaused\t0\t1\t0\t0");
    shell.check(&format!("{WORK} -- cat; grep ^ottla log"), "q\t0\t0\t0\nottla: queue q is paused");
    shell.check("ottla doctor >/dev/null; ottla apply --export | grep -c paused", "0\n[exit 1]");
    assert_eq!(broker.broker().conditions().cases("queue-paused")[0].subject, "q");
    let script = format!(
        "ottla queue work q -- cat >done 2>log & eventually '{LIST} | cut -f3 | grep 1'; sleep 1; cat done
         ottla queue resume q; eventually 'grep a done'; kill $!; wait $!; cat done"
    );
    shell.check(&script, "Resumed queue q.\na");
    shell.check("ottla queue pause missing", "ottla: there is no queue missing\n  [..]\n[exit 8]");
}

#[test]
fn a_purge_spares_running_jobs_and_other_groups() {
    let (_broker, shell) = start(&[]);
    shell.check("ottla queue create audit -t q >/dev/null; seq 5 | ottla produce q -q", "");
    shell.check(
        "ottla queue purge q",
        "ottla: nothing was changed\n  Skip all [..] Unfinished jobs: 5. Confirm with --yes.\n[exit 6]",
    );
    let protect = |value| format!("ottla config set -t q deletion.protection.enable={value} >/dev/null");
    shell.check(
        &format!("{}; ottla queue purge q -y", protect(true)),
        "ottla: topic 'q' is protected [..]\n[exit 1]",
    );
    let script = format!(
        "{}; {WORK} -- sh -c 'cat >> started; until [ -e go ]; do sleep 0.05; done' & eventually 'grep 1 started'
         ottla queue purge q -y; echo 6 | ottla produce q -q; touch go; wait $!; fold -w1 started",
        protect(false)
    );
    shell.check(&script, "Jobs purged: 4.\nq\t2\t0\t0\n1\n6");
    shell.check(LIST, "audit\tno workers\t0\t6\t0\t0\nq\tno workers\t0\t0\t0\t0");
}

#[test]
fn a_deletion_keeps_what_others_need_and_follows_protection() {
    let (_broker, shell) = start(&[]);
    let topics = "ottla topic list -o plain | cut -f1 | xargs";
    shell.check("ottla queue create audit -t q --set errors.deadletterqueue.topic.name=dlq.q >/dev/null", "");
    shell.check(
        "ottla queue delete audit -y",
        "Kept topic q, because it has another name than the queue.\n\
         Kept topic dlq.q, because it takes the dead letters of another group.\nDeleted queue audit.",
    );
    shell.check("echo a | ottla produce q -q; ottla consume q -g reader --from beginning -n 1", "a");
    shell.check(
        "ottla queue delete q",
        "warning: Topic dlq.q loses no records.\nottla: nothing was changed\n  Delete queue q, [..]: dlq.q? Unfinished jobs: 1. Open dead letters: 0. [..]\n[exit 6]",
    );
    shell.check("ottla group delete reader -y >/dev/null; ottla config set -t q deletion.protection.enable=true >/dev/null", "");
    shell.check(&format!("ottla queue delete q -y; {topics}"), "ottla: topic 'q' is protected [..]\ndlq.q q");
    let script = "ottla config unset -t q deletion.protection.enable >/dev/null; ottla queue work q -- cat >done 2>log &
        eventually 'grep a done'; ottla queue delete q -y; kill $!; wait $!";
    shell.check(script, "ottla: the queue has workers; stop them first");
    shell.check("ottla queue delete q -y", "Deleted queue q, and its topics: q, dlq.q.");
    shell.check(&format!("{topics}; ottla queue list; ottla apply --export"), "\nThere are no queues.");
}

#[test]
fn each_change_needs_its_permission() {
    let authorizer = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    let (_broker, shell) = start(&[authorizer, "allow.everyone.if.no.acl.found=true"]);
    let acl = "ottla acl add --user ANONYMOUS";
    shell.check(&format!("{acl} --cluster --operation alter >/dev/null"), "");
    shell.check(
        &format!("{acl} --topic dlq.q --operation read >/dev/null; ottla queue delete q -y"),
        "ottla: [..]DELETE on TOPIC dlq.q\n  [..]\n[exit 7]",
    );
    shell.check(&format!("{acl} --group q --operation read >/dev/null; {LETTERS}"), "");
    for command in ["purge q -y", "delete q -y", "discard q 0:0", "pause q"] {
        shell.check(&format!("ottla queue {command} &>/dev/null"), "[exit 7]");
    }
}

#[test]
fn in_a_cluster_the_commands_reach_all_partitions() {
    let site = Server::builder().temporary().brokers(3).start_blocking().unwrap();
    let shell = prepare(site.bootstrap(), "-p 6");
    let fill = "for p in {0..5}; do echo $p | ottla produce q -q -p $p; done";
    shell.check(&format!("ottla topic add-partitions dlq.q 5 >/dev/null; {fill}"), "");
    shell.check(&format!("ottla queue work q -- false 2>log & {}; kill $!; wait $!", until_letters(6)), "");
    shell.check(&format!("{LETTERS} | grep -c 'exit code 1'"), "6");
    shell.check(
        "ottla queue retry q 1:0 4:0; ottla queue discard q --all -y",
        "Jobs sent again: 2.\nLetters discarded: 4.",
    );
    shell.check(fill, "");
    let output = answer_after(&shell, "queue purge q", fill);
    assert!(output.contains("Unfinished jobs: 8.") && output.contains("Jobs purged: 8."), "{output}");
    shell.check("ottla queue purge q -y", "Jobs purged: 6.");
    shell.check("ottla queue delete q -y", "Deleted queue q, and its topics: q, dlq.q.");
}

#[test]
fn a_deletion_cancels_the_letters_that_have_no_topic() {
    let (broker, shell) = start(&[]);
    shell.check(
        &format!("ottla topic delete dlq.q -y >out; echo a | ottla produce q -q; {WORK} -- false"),
        "q\t0\t1\t0",
    );
    let waiting = || ottla_client::block_on(broker.broker().delivery().waiting()).unwrap().len();
    assert!(eventually(|| waiting() == 1));
    shell.check("ottla queue delete q -y", "Deleted queue q, and its topics: q.");
    assert_eq!(waiting(), 0);
}

#[test]
fn a_deletion_cancels_the_letters_and_retries_that_were_on_their_way() {
    let (broker, shell) = start(&[]);
    let store = broker.storage().groups();
    let topics = broker.broker().topics();
    // The batches stay in the state between their two commits.
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap()
        .block_on(broker.broker().delivery().stop());
    let outgoing = |(topic, origin): (&str, &str)| {
        let source = format!(">1.0 {} 0 1 0 {origin}", topics.named(topic).unwrap().id).into();
        let route = RouteRow { topic: topic.into(), partition: 0, has_dead_letters: false, source };
        QueueChange::Add(
            route,
            vec![PendingRecord { due: ottla_records::TimestampMs(0), batch: "batch".into() }],
        )
    };
    let batches = [("dlq.q", "true q"), ("q", "false (retry 2)"), ("dlq.q", "true other")];
    ottla_client::block_on(store.change_queues(batches.map(outgoing).into())).unwrap();
    shell.check("ottla queue delete q -y", "Deleted queue q, and its topics: q, dlq.q.");
    let waiting = ottla_client::block_on(broker.broker().delivery().waiting()).unwrap();
    assert_eq!(Vec::from_iter(waiting.iter().map(|it| (&*it.topic, it.records))), [("dlq.q", 1)]);
}

/// A group that `ottla queue create` has not set up, and whose first job has failed.
fn plain_group(bootstrap: impl ToString) -> Shell {
    let shell = Shell::new(bootstrap);
    let begin = "ottla topic create q -p 1 >out; ottla group reset-offsets q --share -t q --to 0 -y &>out";
    shell.check(&format!("{begin}; ottla queue dead-letters q"), "The queue has no open dead letters.");
    shell.check(LIST, "q\tno workers\t0\t0\t0\t0");
    let fail = format!("echo a | ottla produce q -q; {WORK} --reject-on 1 -- false >out");
    shell.check(&format!("{fail}; eventually '{LETTERS} | grep 0:0'; {LETTERS}"), "0:0\t1\texit code 1\ta");
    shell
}

#[test]
fn in_a_cluster_the_commands_handle_the_letters_of_a_plain_group() {
    let site = Server::builder().temporary().brokers(3).start_blocking().unwrap();
    let shell = plain_group(site.bootstrap());
    shell.check("ottla apply --export 2>log | grep -c dlq", "0\n[exit 1]");
    shell.check("ottla queue retry q; ottla consume q --until end", "Jobs sent again: 1.\na\na");
    shell.check("ottla queue delete q -y", "Deleted queue q, and its topics: q, dlq.q.");
}

#[test]
fn a_plain_group_that_becomes_a_queue_keeps_its_letters_without_a_limit() {
    let broker = TestBroker::start(&[]);
    let shell = plain_group(broker.address());
    shell.check(&format!("ottla queue create q >out; {LETTERS}"), "0:0\t1\texit code 1\ta");
    assert_eq!(broker.broker().topics().named("dlq.q").unwrap().settings.retention_age, None);
    shell.check("ottla apply --export >file; ottla apply file &>out; grep -c source file", "0\n[exit 1]");
}

#[test]
fn apply_takes_a_default_topic_over_as_create_does() {
    let apply = "echo '[queues.q]' >file; ottla apply file >out 2>&1; ottla apply file --check";
    for (other, letters) in [("other", "dlq.q"), ("dlq.q", "dlq.q-8e35c2cd")] {
        let broker = TestBroker::start(&[]);
        Shell::new(broker.address()).check(&format!("ottla topic create {other} >out"), "");
        let shell = plain_group(broker.address());
        let age = || broker.broker().topics().named(letters).unwrap().settings.retention_age;
        assert!(age().is_some());
        shell.check(apply, "There is nothing to change.");
        shell.check(LETTERS, "0:0\t1\texit code 1\ta");
        assert_eq!(age(), None);
        assert_eq!(
            broker.broker().live_settings().queue_settings("q").dead_letters.as_deref(),
            Some(letters)
        );
        // A limit that somebody sets afterwards stays.
        shell.check(
            &format!("ottla config set --topic {letters} retention.ms=30d --yes >out 2>&1; {apply}"),
            "There is nothing to change.",
        );
        assert!(age().is_some());
        shell.check("ottla apply --export >file; ottla apply file --check", "There is nothing to change.");
    }
}

#[test]
fn a_deleted_group_causes_no_warning_and_a_new_queue_takes_its_letters_over() {
    let broker = TestBroker::start(&[]);
    let shell = plain_group(broker.address());
    assert_eq!(broker.measured("queue-dead-letters"), ["q: open letters: 1"]);
    shell.check("ottla group delete q -y", "Deleted group q.");
    assert_eq!(broker.measured("queue-dead-letters"), [""; 0]);
    shell.check(&format!("ottla queue create q >out; {LETTERS}"), "0:0\t1\texit code 1\ta");
    assert_eq!(broker.broker().topics().named("dlq.q").unwrap().settings.retention_age, None);
}

#[test]
fn doctors_fix_at_the_limit_of_default_topics_keeps_the_copies() {
    let broker = TestBroker::start(&["queue.max.dead.letter.topics=0"]);
    let shell = Shell::new(broker.address());
    let fail = |job| format!("echo {job} | ottla produce q -q; {WORK} --reject-on 1 -- false >out");
    shell.check(
        "ottla topic create q -p 1 >out; ottla group reset-offsets q --share -t q --to 0 -y >out 2>log",
        "",
    );
    shell.check(&fail("a"), "");
    assert!(eventually(|| !broker.measured("dead-letters-blocked").is_empty()));
    let finding = shell.run("ottla doctor -o plain | grep dead-letters-blocked | cut -f6");
    let fix = finding.lines().next().unwrap().replace("GROUP", "q").replace("TOPIC", "dlq.jobs");
    let create = "ottla topic create dlq.jobs -p 1 --set errors.deadletterqueue.group.enable=true";
    shell.check(&format!("{create} >out; {fix} >out; {}", fail("b")), "");
    shell.check("eventually 'ottla consume dlq.jobs --until end | sort | xargs | grep -x \"a b\"'", "");
}

#[test]
fn a_queue_without_its_topics_does_not_look_empty() {
    let (_broker, shell) = start(&[]);
    let script = format!(
        "ottla topic delete dlq.q -y >/dev/null; seq 3 | ottla produce q -q; {WORK} -- false >/dev/null; {}",
        until_letters(3)
    );
    shell.check(&script, "");
    shell.check(
        "ottla queue delete q 2>&1 | grep -v ^warning",
        "ottla: nothing was changed\n  [..] Open dead letters: 3. [..]\n[exit 6]",
    );
    shell.check(
        "ottla topic delete q -y >/dev/null; ottla topic create q >/dev/null; seq 5 | ottla produce q -q",
        "",
    );
    shell.check(LIST, "q\tno topic\t0\t-\t-\t3");
}

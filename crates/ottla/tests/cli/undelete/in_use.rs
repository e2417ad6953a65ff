//! An undelete while producers, consumers and workers use the topic.

use serde_json::json;

use super::*;

/// `produce TOPIC KEYS` starts a producer of the values `new1`, `new2` and so on, with so many different keys. `stop` ends it.
const PRODUCER: &str = r#"
    produce() {
        { n=0; until [ -e stop ]; do ((n += 1)); echo k$((n % $2)):new$n; sleep 0.003; done; } | tee sent | ottla produce $1 -K : -q &
        producer=$!
        eventually "ottla consume $1 --until end | grep new"
    }
    stop() { touch stop; wait $producer; }"#;

#[test]
fn a_producer_that_arrives_during_the_undelete_loses_nothing() {
    Site::with_big_topic().check(
        &format!(
            "{SLOW}
            slow; for p in 0 1; do echo new | ottla produce big -p $p -q; done; fast
            wait $!; echo $?; tail -n 2 output
            for p in 0 1; do ottla consume big -p $p --until end | grep -v new | cmp - <(seq -f '%01000g' 6000); done
            ottla consume big --until end | grep new"
        ),
        "0
All other restored records and all new records keep their offsets.
Restored topic big as of [..]: partitions 2, offsets 12000, groups 0.
new
new",
    );
}

#[test]
fn interrupted_runs_beside_a_producer_double_nothing() {
    let site = Site::with_big_topic();
    site.change("ottla topic create big -p 2");
    let code = "undelete-unfinished";
    site.check(
        &format!(
            "{SLOW}{PRODUCER}
            produce big 1000000
            restored() {{ ottla consume big --until end | grep -c ^0; }}
            for signal in KILL TERM; do
                before=$(restored); ottla storage undelete bucket big > output 2>&1 &
                eventually '(($(restored) > before))'; kill -$signal $!; wait $! 2>/dev/null
            done
            (($(restored) < 12000)) || echo too fast
            unfinished() {{ ottla doctor -o plain 2> notes | grep -c '{code}.big'; }}
            unfinished; fast; ottla storage undelete bucket big 2>&1 | grep -v written; stop; unfinished
            for p in 0 1; do ottla consume big -p $p --until end | grep ^0 | cmp - <(seq -f '%01000g' 6000); done
            ottla consume big --until end | grep new | sort | cmp - <(cut -d : -f 2 sent | sort)
            ottla storage undelete bucket big; restored"
        ),
        "1
Continuing [..]
Partition 0: the old offsets [..] to 5999 are now [..]
Partition 1: the old offsets [..] to 5999 are now [..]
All other restored records and all new records keep their offsets.
Restored topic big as of [..]: partitions 2, offsets 12000, groups 0.
0
ottla: topic big exists, and stays as it is
  An earlier run has restored it.[..]
12000",
    );
}

#[test]
fn the_new_record_of_a_key_wins_while_its_producer_runs() {
    let site = Site::new(&[]);
    site.change(
        "ottla topic create state; seq -f 'k%g:old' 0 499 | ottla produce state -K : --transactional-id t",
    );
    site.change("ottla topic delete state --yes; ottla topic create state");
    site.check(
        &format!(
            r#"{PRODUCER}
            last() {{ awk -F : '{{ last[$1] = $2 }} END {{ for (key in last) print key, last[key] }}' | sort; }}
            produce state 300; ottla storage undelete bucket state 2>&1 | tail -n 1; stop
            ottla consume state --until end -f '%k:%s\n' > all
            last < all | cmp - <(seq -f 'k%g:old' 0 499 | cat - sent | last)
            grep -c old all; grep new all | sort -u | cmp - <(sort sent)"#
        ),
        "Restored topic state [..]\n500",
    );
}

#[test]
fn a_topic_that_a_producer_creates_again_has_its_old_partitions_and_keeps_the_new_values() {
    let site = Site::new(&["--set=log.cleaner.backoff.ms=100"]);
    site.change(
        "ottla topic create state -p 3 --set cleanup.policy=compact --set segment.ms=1 --set min.cleanable.dirty.ratio=0
        for p in 0 1 2; do printf '%s:old\\n' changed$p deleted$p same$p | ottla produce state -K : -p $p; done
        ottla config get --topic state > before",
    );
    site.change(
        "ottla topic delete state --yes
        for p in 0 1 2; do
            printf '%s\\n' changed$p:first changed$p:new deleted$p:NULL |
                ottla produce state -K : --null NULL -p $p -X allow.auto.create.topics=true
        done
        ottla topic alter state --set segment.ms=5000",
    );
    site.check(
        r#"ottla storage undelete bucket state; ottla config get --topic state | diff before -
        compacted() {
            for p in 0 1 2; do echo roll:x | ottla produce state -K : -p $p; done
            [ $(ottla consume state --until end | grep -c 'old\|first') = 3 ]
        }
        eventually compacted; ottla consume state --until end -f '%k %s\n' | grep -v '^roll\|^deleted. [^o]*$' | sort -u"#,
        "segment.ms changes from 5000 to 1, as in the deleted topic.
Partition 0: the old offsets 0 to 2 are now 3 to 5.
Partition 1: the old offsets 0 to 2 are now 3 to 5.
Partition 2: the old offsets 0 to 2 are now 3 to 5.
All other restored records and all new records keep their offsets.
New records written again, behind the restored records of their keys: 6.
Restored topic state as of [..]: partitions 3, offsets 9, groups 0.
changed0 new
changed1 new
changed2 new
same0 old
same1 old
same2 old",
    );
}

#[test]
fn no_group_skips_a_record() {
    let site = Site::new(&["--set=group.initial.rebalance.delay.ms=0"]);
    site.change(
        "ottla topic create orders -p 2; seq -f a%g 4 | ottla produce orders -p 0; seq -f b%g 4 | ottla produce orders -p 1
        printf 'orders,0,2\norders,1,3\n' > offsets
        for group in stopped returned; do ottla group reset-offsets $group --from-file offsets --yes; done",
    );
    // Group `returned` has read the new records, but its offset cannot prove that. Group `skipped` has not read them.
    // The third group holds the marks of dead letters, and must not move.
    site.change(
        "ottla topic delete orders --yes; ottla topic create orders -p 1; echo new | ottla produce orders
        ottla consume orders --group returned -n 1
        for group in skipped ottla-resend.jobs; do ottla group reset-offsets $group -t orders --to end --yes; done",
    );
    site.check(
        r#"ottla storage undelete bucket orders > output 2>&1; grep '^Group\|^Restored' output
        eval "$(grep 'printf.*returned' output)" > notes 2>&1
        for group in stopped skipped returned ottla-resend.jobs; do
            ottla consume orders --group $group --from end --until end -q 2> notes | sort | xargs
        done"#,
        "Group returned goes back to the first new record, because it may have skipped some.
Group skipped goes back to the first new record, because it may have skipped some.
Group returned reads up to 2 restored records again, because new records come before them.
Group stopped reads up to 2 restored records again, because new records come before them.
Restored topic orders as of [..]
a1 a2 a3 a4 b4 new
a1 a2 a3 a4 b1 b2 b3 b4 new
a3 a4 b4
a1 a2 a3 a4 b1 b2 b3 b4",
    );
}

#[test]
fn running_members_go_back_to_the_new_records_that_they_have_skipped() {
    let site = Site::new(&[
        "--set=group.initial.rebalance.delay.ms=0",
        "--set=group.consumer.min.heartbeat.interval.ms=200",
        "--set=group.consumer.heartbeat.interval.ms=200",
    ]);
    site.change(
        "ottla topic create orders; seq -f old%g 3 | ottla produce orders
        for group in classic consumer; do ottla consume orders --group $group -n 2; done",
    );
    site.change("ottla topic delete orders --yes; ottla topic create orders -p 2; seq -f new%g 5 | ottla produce orders -p 0
        echo new6 | ottla produce orders -p 1");
    // Only a new group starts at the end.
    site.change("ottla group delete classic consumer --yes");
    site.check(
        r#"for group in classic consumer; do
            ottla consume orders --group $group -X group.protocol=$group --from end -q > $group 2> notes &
            eventually "echo probe | ottla produce orders; grep probe $group"
        done
        cat classic consumer | grep -c new
        ottla storage undelete bucket orders 2>&1 | grep '^The members\|^Restored'
        for group in classic consumer; do
            eventually "[ \$(grep 'new\|old3' $group | sort -u | wc -l) = 7 ]" && echo complete
        done
        kill $(jobs -p); wait"#,
        "0
The members of group classic join again, and read the new records from the first one, [..]
The members of group consumer join again, and read the new records from the first one, [..]
Restored topic orders as of [..]
complete
complete",
    );
}

#[test]
fn a_topic_with_keys_and_other_partitions_stays_as_it_is() {
    let site = Site::new(&[]);
    site.change(
        "ottla topic create fewer more unused -p 2 --set segment.ms=5000
        for topic in fewer more unused; do echo old | ottla produce $topic -k key -p 1; done",
    );
    site.change(
        "ottla topic delete fewer more unused --yes; ottla topic create fewer unused -p 1; ottla topic create more -p 3
        echo new | ottla produce fewer -k key; ottla consume fewer --group billing -n 1",
    );
    site.check(
        "state() { ottla topic describe fewer more; ottla config get --topic fewer; ottla group list; ottla group describe billing; }
        state > before 2> notes
        for topic in fewer more; do ottla storage undelete bucket $topic; echo $?; done
        state 2> notes | diff before -
        ottla storage undelete bucket fewer --as fewer-restored; ottla storage undelete bucket unused",
        "ottla: topic fewer stays as it is, because its number of partitions has changed from 2 to 1, [..]
  To get the old records, use --as fewer-restored
1
ottla: topic more stays as it is, because its number of partitions has changed from 2 to 3, [..]
  To get the old records, use --as more-restored
1
Restored topic fewer-restored as of [..]: partitions 2, offsets 1, groups 0.
The topic existed again, but no offset changes.
Restored topic unused as of [..]: partitions 2, offsets 1, groups 0.",
    );
}

#[test]
fn a_busy_queue_runs_only_its_unfinished_jobs() {
    let site = Site::new(&[]);
    // The jobs that end in 7 wait for their next attempt, and all others are finished.
    site.change(
        r#"ottla queue create jobs --set share.retry.backoff.ms=600000 --set share.retry.backoff.max.ms=600000
        seq -f old%g 30 | ottla produce jobs -k same
        ottla queue work jobs -- sh -c 'job=$(cat); echo $job >> tried; [ ${job%7} = $job ]' > /dev/null 2>&1 &
        eventually 'grep old30 tried && ottla queue describe jobs -o json | grep "accepted.: *27"'; kill $!; wait
        echo old31 | ottla produce jobs; ottla config get --group jobs > before"#,
    );
    site.change("ottla queue delete jobs --yes; ottla queue create jobs");
    site.check(
        &format!(
            r#"{PRODUCER}
            ottla consume jobs --share jobs -q > done & worker=$!
            produce jobs 5; eventually 'grep new done'
            ottla storage undelete bucket jobs 2>&1 | grep -v 'backoff\|^Partition\|^All\|^New'; stop
            eventually '[ $(wc -l < done) -ge $(($(wc -l < sent) + 4)) ] && grep $(tail -n 1 sent | cut -d : -f 2) done'
            kill $worker; wait; grep old done | xargs; grep new done | sort | cmp - <(cut -d : -f 2 sent | sort)
            ottla config get --group jobs | diff before -"#
        ),
        "Queue jobs is paused until the topic is restored.
Restored topic jobs as of [..]: partitions 1, offsets 31, groups 1.
old7 old17 old27 old31",
    );
}

#[test]
fn a_topic_that_has_replaced_no_deleted_one_stays_as_it_is() {
    let site = Site::new(&[]);
    let time = site.change("ottla topic create orders kept later; echo old | ottla produce orders");
    site.change("ottla topic delete orders later --yes; ottla topic create later --set schedule.target=kept");
    let refusal = "ottla: topic [..] exists, and stays as it is\n  Choose another name[..]\n";
    site.check(
        &format!(
            "ottla storage undelete bucket kept --at {time}; ottla storage undelete bucket orders --as kept
            ottla storage undelete bucket later"
        ),
        &format!("{}[exit 1]", refusal.repeat(3)),
    );
    Site { shell: site.shell, web: Web::start(&[]) }.check(
        "ottla topic create orders >/dev/null; ottla storage undelete bucket orders; ottla consume orders --until end",
        refusal,
    );
}

#[test]
fn the_broker_stops_advising_an_undelete_that_is_done() {
    let site = Site::new(&[]);
    site.change(
        "ottla topic create orders; seq 3 | ottla produce orders; ottla consume orders --group billing -n 1",
    );
    site.change("ottla topic delete orders --yes; ottla topic create orders");
    let advises = || site.web.get("/api/v1/findings").to_string().contains("undelete works for");
    assert!(eventually(advises));
    let listed = site.web.get("/api/v1/deleted-topics");
    assert!(!listed["items"][0]["command"].as_str().unwrap().contains("--as"), "{listed}");
    site.check(
        "ottla storage undelete bucket orders",
        "The topic existed again, but no offset changes.\nRestored topic orders as of [..]: partitions 1, offsets 3, groups 1.",
    );
    assert!(eventually(|| !advises()));
    site.check("ottla doctor -o plain &> report; grep -c 'billing: topic orders is back' report", "1");
    assert_eq!(site.web.get("/api/v1/deleted-topics")["total"], 0);
}

#[test]
fn records_from_after_the_restore_point_are_reported_as_lost() {
    let site = Site::new(&[]);
    let point = site.change("ottla topic create orders -p 2; seq 10 | ottla produce orders");
    site.change("seq 37 | ottla produce orders; ottla topic delete orders --yes");
    site.check(
        &format!("ottla storage undelete bucket orders --at {point}"),
        "warning: records that arrived after the restore point, and are lost: 37\nRestored topic orders [..] offsets 10, groups 0.",
    );
    let findings = || site.web.get("/api/v1/findings").to_string();
    assert!(
        eventually(|| findings().contains("the undelete of topic orders lacks 37 records")),
        "{}",
        findings()
    );
}

/// So many jobs wait for their next attempt that the queue keeps some of them in pages.
#[test]
fn the_finished_jobs_between_thousands_of_failed_ones_stay_finished() {
    let site = Site::new(&["--set=durability=os"]);
    site.change(
        "ottla queue create jobs --set share.retry.backoff.ms=600000 --set share.retry.backoff.max.ms=600000
        seq 2400 | ottla produce jobs",
    );
    let mut left = 2400;
    while left > 0 {
        let request = json!({"max_jobs": 100, "wait_ms": 1000});
        for job in
            site.web.call("POST", "/api/v1/queues/jobs/receive", &request).1["jobs"].as_array().unwrap()
        {
            let answer = if job["offset"].as_i64().unwrap() % 2 == 0 { "release" } else { "accept" };
            let receipt = json!({"receipt": job["receipt"]});
            assert!(site.web.call("POST", &format!("/api/v1/queues/jobs/{answer}"), &receipt).0 < 300);
            left -= 1;
        }
    }
    site.change("");
    site.change("ottla topic delete jobs --yes; ottla topic create jobs; echo 0 | ottla produce jobs");
    site.check(
        r#"ottla storage undelete bucket jobs 2>&1 | tail -n 1
        ottla queue describe jobs -o json 2> notes | grep -o '"unfinished": *[0-9]*' | uniq
        ottla consume jobs --share jobs --batch 100 -n 1201 | sort -n | cmp - <(echo 0; seq 1 2 2400)"#,
        "Restored topic jobs [..]\n[..]1201",
    );
}

#[test]
fn only_an_administrator_makes_the_calls_of_an_undelete() {
    let mut site = Site::new(&["--listen=SASL_PLAINTEXT://127.0.0.1:0", "--set=admin.password=the-secret"]);
    site.web.log_in("admin", "the-secret");
    assert_eq!(
        site.web.call("POST", "/api/v1/users", &json!({"name": "alice", "password": "the-secret"})).0,
        201
    );
    let address = site.web.broker.addresses[0].to_string();
    let refusal_of = async |user: &str| {
        let properties = [
            ("bootstrap.servers", &*address),
            ("security.protocol", "SASL_PLAINTEXT"),
            ("sasl.mechanism", "SCRAM-SHA-256"),
            ("sasl.username", user),
            ("sasl.password", "the-secret"),
        ];
        let kafka = Kafka::from_properties(properties).unwrap().build().unwrap();
        let broker = kafka.admin().describe_cluster().await.unwrap().brokers[0].id;
        let call = json!({"undelete": {"deletions": "orders"}}).to_string();
        kafka.admin().operate(broker, call.into()).await.err().and_then(|it| it.code_name())
    };
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
        assert_eq!(refusal_of("alice").await, Some("CLUSTER_AUTHORIZATION_FAILED"));
        assert_eq!(refusal_of("admin").await, None);
    });
}

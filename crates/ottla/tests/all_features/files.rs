//! The commands of `ottla storage`.

use std::path::Path;

use ottla_testing_internal::{eventually, mqtt::client::Message};
use tempfile::TempDir;

use super::{READ, RECORDS, check, check_continues, device, filled, says, start, stop, transact};
use crate::{
    cli::shell::Shell,
    http::{queues, web::Web},
    serve::process::dir,
};

#[test]
fn a_restored_backup_continues_every_feature() {
    let web = start(filled());
    let copy = dir();
    transact(web.broker.client(), "orders", "open", None);
    transact(web.broker.client(), "later", "undecided", None);
    says(&storage(&web.dir, "backup backup"), &["copied"]);
    says(
        &storage(&copy, &format!("restore '{}/backup'", web.dir.path().display())),
        &["restart the producers that use transactions or schemas", "deliver again", "all is well"],
    );
    drop(web);
    let web = start(copy);
    check_continues(&web);
    check(&web, "show view", "0=p2 1=p0 2=p1 [..]=next");
}

#[test]
fn a_repair_explains_each_loss_and_every_feature_continues() {
    let web = start(filled());
    hold_schedule(&web);
    device(&web, "other").publish(&Message::retained("door", "doomed", 1));
    check(
        &web,
        "for topic in orders table jobs held; do echo doomed | ottla produce $topic -q -k z -p 0; done
        echo intact | ottla produce held -q; ottla config set -g w share.auto.offset.reset=earliest >out",
        "",
    );
    let home = stop(web);
    ["wal", "logs"].iter().for_each(|part| damage(&home.path().join("ottla-data").join(part)));
    says(
        &storage(&home, "repair --yes ottla-data"),
        &[
            "orders: the topic and its view may differ now; view may still have the lost records",
            "view: the topic and its view may differ now; orders may still have the lost records",
            "table: keys may be missing, or have older values again",
            "held: the lost records reach jobs only if",
            "__mqtt_state: MQTT's sessions and retained messages may be missing or older",
            "jobs-0: offset 0 is lost (1)",
            "The open transaction of open will be aborted",
        ],
    );
    says(&storage(&home, "check ottla-data"), &["all is well"]);
    let web = start(home);
    check(&web, "ottla consume jobs --share w -n 1; show jobs", "intact\n1=intact");
    assert!(eventually(|| !queues::waiting(&web).to_string().contains("jobs")));
    check_continues(&web);
}

#[test]
fn an_export_names_all_that_stays_behind_and_an_import_keeps_the_rest() {
    let web = start(filled());
    let copy = dir();
    hold_schedule(&web);
    check(&web, "echo waits | ottla produce held -q; ottla storage backup backup >out", "");
    check(
        &web,
        "ottla storage export kafka --data backup --topic held >out 2>&1; echo $?; tail -1 out; ls kafka",
        "4\nottla: Kafka would lack the records in the warnings above. [..]",
    );
    let output = storage(&web.dir, "export kafka --data backup --accept-loss");
    says(
        &output,
        &[
            "orders: dropped order.view=view",
            "view: dropped order.topic=orders",
            "warning: held-0: Kafka will never deliver the scheduled records from offset 0 on",
            "typed: dropped confluent.value.schema.validation=true",
            "the other registry may give out the ids from 2 to 10001 again",
            "transactional ids stay behind",
            "MQTT's sessions and retained messages stay behind",
        ],
    );
    assert!(!output.contains("later-0"), "{output}");
    says(&storage(&copy, &format!("import '{}/kafka'", web.dir.path().display())), &["imported"]);
    drop(web);
    let web = start(copy);
    check(&web, READ, RECORDS);
    check(
        &web,
        "ottla schema import --topic _schemas >out 2>&1; show typed
        echo b:next | ottla produce table -q -K :; eventually 'show table | grep ^2=new.3=next'",
        "0={\"n\":7}",
    );
}

#[test]
fn an_import_joins_the_features_of_a_data_directory() {
    let other = Web::start(&[]);
    check(
        &other,
        "ottla topic create view out -p 1 >out; echo theirs | ottla produce out -q; ottla consume out -g q -n 1",
        "theirs",
    );
    let other = stop(other);
    let home = filled();
    says(&storage(&other, "export kafka"), &["exported"]);
    let import = format!("import '{}/kafka'", other.path().display());
    says(&storage(&home, &import), &["already has the topic view", "[exit 4]"]);
    says(
        &storage(&home, &format!("{import} --topic out")),
        &["the offsets of group \"q\" stay behind", "the offsets of 0 groups"],
    );
    let web = start(home);
    check(&web, READ, RECORDS);
    check(&web, "ottla consume out -n 3; show typed", "theirs\nx\nz\n0={\"n\":7}");
    assert_eq!(queues::Member::join(&web).take(), [2, 4]);
    device(&web, "lamp").expect(&["on"]);
}

fn storage(dir: &TempDir, command: &str) -> String {
    Shell::new("").run(&format!("cd '{}' && ottla storage {command}", dir.path().display()))
}

/// Adds a schedule from `held` to `jobs`, which waits at an open transaction.
fn hold_schedule(web: &Web) {
    check(
        web,
        "{ ottla topic create jobs -p 1; ottla topic create held -p 1 --set schedule.target=jobs; } >out",
        "",
    );
    transact(web.broker.client(), "held", "open", None);
}

/// Changes each value `doomed` in the files below a directory.
fn damage(dir: &Path) {
    let script = "grep -Rabo doomed . | while IFS=: read -r file at _; do
        printf D | dd of=$file bs=1 seek=$at conv=notrunc 2>/dev/null; done; true";
    Shell::new("").check(&format!("cd '{}' && {script}", dir.display()), "");
}

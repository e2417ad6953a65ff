use super::Setup;
use crate::Entry;

#[test]
fn new_data_goes_into_the_mounted_volume() {
    for (volume, dir) in [
        ("/bitnami", "/bitnami/ottla"),
        ("/bitnami/kafka", "/bitnami/kafka/ottla"),
        ("/kafka", "/kafka/ottla"),
        ("/var/lib/kafka", "/var/lib/kafka/ottla"),
        ("/var/lib/redpanda/data", "/var/lib/redpanda/data/ottla"),
        ("/var/lib/kafka/data", "/var/lib/kafka/data"),
        ("/tmp/kafka-logs", "/tmp/kafka-logs"),
        ("/bitnami/kafka/config", "/var/lib/kafka/data"),
    ] {
        let started = Setup::new(&[]).mount(volume).launch();
        assert_eq!((&*started.data, &*started.warnings), (dir, ""));
    }
}

#[test]
fn data_of_an_earlier_release_stays_in_use() {
    let setup = Setup::new(&[])
        .mount("/kafka")
        .file("/var/lib/kafka/data/state.db", "")
        .file("/kafka/logs/meta.properties", "");
    let started = setup.file("/kafka/ottla/state.db", "").launch();
    assert_eq!(started.data, "/var/lib/kafka/data");
    assert!(started.warnings.contains("not in the volume at /kafka"));
    assert!(started.warnings.contains("OTTLA_SET_DATA=/kafka/ottla"));
}

#[test]
fn a_setting_that_misses_the_volume_is_reported() {
    let started = Setup::new(&["KAFKA_LOG_DIRS=/tmp/logs,/tmp/more"]).mount("/var/lib/kafka/data").launch();
    assert_eq!(started.data, "/tmp/logs");
    assert!(started.warnings.contains("not in the volume at /var/lib/kafka/data"));
    assert!(started.warnings.contains("ottla storage backup /var/lib/kafka/data/ottla --data /tmp/logs"));
}

#[test]
fn kafkas_files_stop_the_start_until_they_are_imported() {
    for (volume, dir) in [
        ("/bitnami", "/bitnami/kafka/data"),
        ("/kafka", "/kafka/kafka-logs-1a"),
        ("/var/lib/kafka/data", "/var/lib/kafka/data"),
    ] {
        let setup = Setup::new(&[]).mount(volume).file(&format!("{dir}/meta.properties"), "");
        setup.refuses(Entry::Launch, &[&format!("ottla storage import {dir} --data {volume}/ottla.new &&")]);
        let setup = setup.file(&format!("{volume}/ottla.new/state.db"), "");
        setup.refuses(Entry::Launch, &["To import them"]);
        assert_eq!(
            setup.file(&format!("{volume}/ottla/state.db"), "").launch().data,
            format!("{volume}/ottla")
        );
    }
}

#[test]
fn redpandas_files_stop_the_start() {
    let setup =
        Setup::new(&[]).mount("/var/lib/redpanda").file("/var/lib/redpanda/data/redpanda/controller/0", "");
    setup.refuses(Entry::Redpanda(&[]), &["/var/lib/redpanda/data has Redpanda's files"]);
}

//! Generates the page `docs/reference/apis.md` from the table of APIs, and tests that it is up to date. `UPDATE_DOCS=1
//! cargo test -p ottla-kafka page` writes the page.

use std::{env, fmt::Write, fs, path::Path};

use crate::dispatch::Api;

const HEAD: &str = "\
# Supported APIs

<!-- Generated from internal/frontends/kafka/src/dispatch.rs by `UPDATE_DOCS=1 cargo test -p ottla-kafka page`. -->

The broker supports these requests, from the oldest version in Apache Kafka 3.9 to the newest in 4.4. ApiVersions is
answered in any version. The other requests that a Kafka broker answers get an error: those about delegation tokens, changing
controllers, unregistering a broker, descriptions of topologies, and the stored state of share groups. As in Kafka, an unknown
request or version, or a request that only controllers accept, closes its connection. The log says why. If a
request in the table needs a feature that the broker lacks, the response is INVALID_REQUEST, which no client retries.

| key | API | versions |
|---|---|---|
";

const TAIL: &str = "
## Changing the protocol of a consumer group

Consumers with `group.protocol=classic` and with `group.protocol=consumer` (KIP-848) can be in one group. So you can change
the setting one client at a time, in either direction, while the group works. When the first member with `consumer` joins,
the group becomes a KIP-848 group, in which the broker assigns the partitions of all members. When the last such member has
left, the group is classic again. Committed offsets stay.

- If a client ends without leaving the group, it keeps its partitions until its session expires, whichever protocol it uses
  when it returns.
- Classic members need the protocol type `consumer` and subscriptions that the broker can read. Others, such as Kafka Connect
  workers, cannot be in a group with KIP-848 members: JoinGroup answers INCONSISTENT_GROUP_PROTOCOL, and
  ConsumerGroupHeartbeat answers GROUP_ID_NOT_FOUND.
- Apache Kafka does the same with `group.consumer.migration.policy=bidirectional`, its default. Ottla does not have this
  setting.
";

/// The whole page.
fn page() -> String {
    let mut page = String::from(HEAD);
    for api in Api::TABLE {
        let Api { key, min, max, .. } = api;
        writeln!(page, "| {} | {key} | {min} to {max} |", key.0).unwrap();
    }
    page.push_str(TAIL);
    page
}

#[test]
fn the_page_is_up_to_date() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../docs/reference/apis.md");
    if env::var_os("UPDATE_DOCS").is_some() {
        fs::write(&path, page()).unwrap();
    }
    let committed = fs::read_to_string(&path).unwrap_or_default();
    assert!(
        committed == page(),
        "docs/reference/apis.md is out of date: run UPDATE_DOCS=1 cargo test -p ottla-kafka page",
    );
}

//! The memory report: what the resident memory is used for, and who holds most of it.

use std::collections::BinaryHeap;

use ottla_engine::{diagnostics::metrics::Connection, rules::ResourceKind};
use ottla_storage::StorageMemory;
use serde_json::{Value, json};

use super::facts::Facts;
use crate::{Visible, history::process};

/// How many connections and topics the report lists.
const TOP: usize = 10;
/// The measured memory of an idle connection.
const CONNECTION_BYTES: usize = 6 << 10;
/// An estimate of what TLS adds to that.
const TLS_BYTES: usize = 8 << 10;

/// One use of memory.
pub(super) struct Use {
    pub(super) name: &'static str,
    pub(super) bytes: usize,
    pub(super) limit: Option<usize>,
    doc: &'static str,
    in_budget: bool,
}

/// The uses that the broker counts itself.
pub(super) fn uses(facts: &Facts<'_>) -> Vec<Use> {
    let Facts { gauges, group_bytes, transactions, .. } = facts;
    let plan = facts.settings.memory;
    let storage = gauges.storage.memory;
    let adapter = gauges.adapter;
    let inside = |name, bytes, limit, doc| Use { name, bytes, limit, doc, in_budget: true };
    let responses = gauges.shared_bytes.saturating_sub(*group_bytes) + adapter.small_responses;
    let topics = facts.topics.iter().map(|topic| topic.memory.state).sum();
    let connections = gauges.connections.iter().map(|it| idle_bytes(it)).sum();
    let mqtt = inside(
        "mqtt",
        gauges.counters.mqtt.memory_bytes.get(),
        Some(plan.mqtt),
        "MQTT's clients, sessions and messages",
    );
    let mut uses = vec![
        inside("records", storage.records, Some(plan.arena), "records that are not in a segment yet"),
        inside("spare", storage.spare, None, "kept for new records, and released after an idle minute"),
        inside("producers", storage.producers, Some(plan.producers), "the state of idempotent producers"),
        inside("compaction", storage.compaction, None, "the keys and buffers of a running compaction"),
        inside(
            "requests",
            adapter.requests,
            Some(plan.frames + plan.large_frames),
            "requests that arrive or wait",
        ),
        inside("responses", responses, Some(plan.responses + plan.small_responses), "unsent responses"),
        inside("groups", *group_bytes, Some(plan.groups), "the members of groups, and their assignments"),
        Use {
            limit: Some(plan.transactions),
            ..outside("transactions", transactions.memory_bytes, "transactional ids and their partitions")
        },
        Use {
            limit: Some(plan.queues),
            ..outside(
                "queues",
                facts.queue_bytes,
                "the sessions of share groups, and their unfinished offsets",
            )
        },
        Use {
            limit: Some(plan.schemas),
            ..outside("schemas", facts.registry.bytes, "the schema registry's index and caches (estimated)")
        },
        outside("workers", facts.worker_bytes, "reserved to decompress, compress and validate records"),
        outside("fetch_sessions", adapter.fetch_sessions, "the partitions that consumers follow (estimated)"),
        outside("topics", topics, "topics, partitions and lists of segments (estimated)"),
        outside("connections", connections, "connections without their buffers (estimated)"),
        // It has no `limit`, because alarms would fire at it, and a full history does no harm.
        outside("history", facts.history_bytes, "the plots of the broker, its topics and its groups"),
    ];
    uses.extend((plan.mqtt > 0).then_some(mqtt));
    uses.extend(facts.broker.env().backup().map(|status| {
        inside("bucket", status.memory_bytes, Some(plan.bucket), "running uploads, and cached downloads")
    }));
    uses
}

pub(super) fn report(facts: Facts<'_>, visible: Visible<'_>) -> Value {
    let mut uses = uses(&facts);
    let resident = process::resident();
    let StorageMemory { records, spare, .. } = facts.gauges.storage.memory;
    uses.extend(
        resident.map(|it| outside("program", it.files, "the code that has run; the system can drop it")),
    );
    uses.extend(
        resident
            .and_then(|it| process::freed(it, records + spare))
            .map(|it| outside("allocator", it, "freed, and kept for reuse (estimated)")),
    );
    let accounted: usize = uses.iter().map(|it| it.bytes).sum();
    let uses = uses.iter().map(|Use { name, bytes, limit, doc, in_budget }| {
        json!({ "name": name, "doc": doc, "bytes": bytes, "limit": limit, "in_budget": in_budget })
    });
    let open = facts.gauges.connections;
    let mut topics = facts.topics;
    topics.retain(|topic| visible(ResourceKind::Topic, &topic.name));
    let connections = top(&mut open.iter().map(|it| idle_bytes(it) + it.usage.held()), &|bytes, at| {
        let Connection { id, peer, names, .. } = &*open[at];
        json!({ "id": id, "peer": peer.to_string(), "client_id": names.lock().client_id, "bytes": bytes })
    });
    // Under heavy load, most of a log's newest batches are only on the disk.
    let topics = top(
        &mut topics.iter().map(|it| it.memory.state + it.memory.records.min(records)),
        &|bytes, at| json!({ "name": *topics[at].name, "bytes": bytes }),
    );
    json!({
        "budget": facts.settings.memory_budget,
        "resident": resident.map(|it| it.total),
        "unaccounted": resident.map(|it| it.total.saturating_sub(accounted)),
        "uses": Value::from_iter(uses),
        "connections": connections,
        "topics": topics,
    })
}

fn outside(name: &'static str, bytes: usize, doc: &'static str) -> Use {
    Use { name, bytes, limit: None, doc, in_budget: false }
}

fn idle_bytes(connection: &Connection) -> usize {
    match connection.protocol {
        // MQTT counts its own.
        "MQTT" | "MQTT_SSL" => 0,
        "SSL" | "SASL_SSL" => CONNECTION_BYTES + TLS_BYTES,
        _ => CONNECTION_BYTES,
    }
}

/// The items for the greatest sizes. `item` gets a size and its position.
fn top(sizes: &mut dyn Iterator<Item = usize>, item: &dyn Fn(usize, usize) -> Value) -> Value {
    let mut sizes = BinaryHeap::from_iter(sizes.zip(0..));
    (0..TOP).map_while(|_| sizes.pop()).map(|(bytes, at)| item(bytes, at)).collect()
}

use std::{env, fs, path::Path};

use super::*;
use crate::Budget;

/// Compares the table of a page whose first column has this title, or with `UPDATE_DOCS` writes it.
fn check_table(page: &str, title: &str, rows: fn(MemoryPlan) -> Vec<(&'static str, usize)>) {
    let columns = [(32, false), (256, false), (256, true), (1024, false)]
        .map(|(mib, serves_mqtt)| rows(MemoryPlan::of(mib << 20, serves_mqtt)));
    let mut table =
        format!("| {title} | 32 MiB | 256 MiB | 256 MiB with MQTT | 1 GiB |\n|---|--:|--:|--:|--:|");
    for (at, (name, _)) in columns[0].iter().enumerate() {
        let mib =
            columns.each_ref().map(|rows| ((rows[at].1 as f64 / MIB as f64 * 2.0).ceil() / 2.0).to_string());
        table += &format!("\n| {name} | {} |", mib.join(" | "));
    }
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../docs").join(page);
    let text = fs::read_to_string(&path).unwrap();
    let committed = text.split("\n\n").find(|it| it.starts_with(&format!("| {title} |"))).unwrap();
    if env::var_os("UPDATE_DOCS").is_some() {
        fs::write(path, text.replace(committed, &table)).unwrap();
    } else {
        assert_eq!(
            committed, table,
            "docs/{page} is out of date: run UPDATE_DOCS=1 cargo test -p ottla-budget"
        );
    }
}

#[test]
fn the_tables_of_the_manual_are_up_to_date() {
    check_table("internals/memory.md", "most MiB with a budget of", |plan| {
        [plan.peak_parts(), vec![("**in all**", plan.peak())]].concat()
    });
    check_table("internals/memory.md", "share in MiB, of a budget of", |plan| {
        vec![
            ("[MQTT](mqtt.md#memory)", plan.mqtt),
            ("the [arena](storage.md#arena): records that are not in a segment yet", plan.arena),
            ("of that, idempotent producers", plan.producers),
            ("of that, the keys of compaction", plan.cleaner),
            ("responses", plan.responses),
            ("of that, groups", plan.groups),
            ("of that, the bodies of HTTP requests", plan.http_bodies),
            ("small responses without records", plan.small_responses),
            ("control frames", plan.control_frames),
            ("small frames", plan.small_frames),
            ("ordinary frames", plan.ordinary_frames),
            ("large frames", plan.large_frames),
        ]
    });
}

#[test]
fn the_shares_add_up_to_the_budget() {
    for (mib, serves_mqtt) in [(32, true), (256, false), (1000, true)] {
        let it = MemoryPlan::of(mib << 20, serves_mqtt);
        let shares = it.mqtt + it.arena + it.responses + it.small_responses + it.frames + it.large_frames;
        assert_eq!(shares as u64, mib << 20);
        assert_eq!(it.control_frames + it.small_frames + it.ordinary_frames, it.frames);
    }
}

#[test]
fn a_bucket_leaves_enough_for_requests_of_the_default_sizes() {
    for (mib, serves_mqtt, bucket, excess, rest) in
        [(32, false, 8, 0, 24), (32, true, 8, 8, 24), (48, true, 12, 0, 24), (4096, false, 256, 0, 3840)]
    {
        let it = MemoryPlan::with_shares(mib << 20, serves_mqtt, true);
        assert_eq!(
            [it.bucket, it.bucket_excess, 4 * it.responses],
            [bucket, excess, rest].map(|it| it * MIB)
        );
    }
}

#[test]
fn a_host_lowers_only_the_limits_of_topics_and_schemas() {
    let plan = MemoryPlan::of(256 << 20, false);
    assert_eq!(plan.on_host(usize::MAX).peak(), plan.peak());
    assert_eq!(plan.on_host(100 * MIB), MemoryPlan { topics: 100 * MIB, schema_parsing: 50 * MIB, ..plan });
}

#[test]
fn the_largest_budget_overflows_nothing() {
    let plan = MemoryPlan::of(u64::MAX, false);
    assert!(plan.peak() > plan.budget);
    assert!(Budget::new(plan.responses).with_headroom(plan.responses_headroom).spare() > 0);
}

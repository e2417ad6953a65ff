use std::{sync::Arc, time::Duration};

use ottla_health::catalogue::MEMORY_WAITS;
use ottla_storage::ManualClock;

use super::{MemoryLimit::*, *};

const V1: &str = "cgroup cgroup rw,memory";
const V2: &str = "cgroup2 cgroup2 rw,nsdelegate";

/// The cgroup `root` is mounted at `/c`, and has these files.
#[track_caller]
fn check(groups: &str, (root, system): (&str, &str), files: &[(&str, &str)], expected: Option<u64>) {
    let read = |path: &Path| match path.to_str().unwrap() {
        "/proc/self/cgroup" => groups.into(),
        "/proc/self/mountinfo" => {
            format!("1 0 8:1 / / rw - ext4 /dev/a rw\n2 1 0:9 {root} /c rw shared:4 - {system}\n")
        }
        "/proc/meminfo" => "MemTotal:       3 kB\nMemFree:       1 kB\n".into(),
        _ => files
            .iter()
            .find(|it| Path::new("/c").join(it.0) == path)
            .map_or(String::new(), |it| format!("{}\n", it.1)),
    };
    assert_eq!(
        linux::limits(&linux::groups(&read), &read),
        Vec::from_iter(expected.map(Cgroup).into_iter().chain([Machine(3072)]))
    );
}

#[test]
fn version_2_has_the_lowest_limit_of_the_group_and_its_parents() {
    check("0::/", ("/", V2), &[("memory.max", "7"), ("memory.high", "max")], Some(7));
    check("0::/", ("/", V2), &[("memory.max", "max")], None);
    check("0::/a/b:c", ("/", V2), &[("a/b:c/memory.max", "7"), ("a/b:c/memory.high", "6")], Some(6));
    check("1:cpu:/x\n0::/a/b", ("/", V2), &[("a/b/memory.max", "7"), ("a/memory.max", "5")], Some(5));
    check("0::/a\\x2db/c", ("/a\\134x2db", V2), &[("c/memory.max", "7")], Some(7));
}

#[test]
fn version_1_also_has_the_limit_of_hidden_parents() {
    let groups = "5:cpu:/x\n4:memory:/docker/a\n0::/";
    let own = "memory.limit_in_bytes";
    check(groups, ("/docker/a", V1), &[(own, "7")], Some(7));
    check(groups, ("/docker/a", V1), &[(own, "9223372036854771712")], None);
    check(
        groups,
        ("/docker/a", V1),
        &[(own, "7"), ("memory.stat", "rss 1\nhierarchical_memory_limit 5")],
        Some(5),
    );
    check(groups, ("/", V1), &[("docker/memory.limit_in_bytes", "7")], Some(7));
}

#[test]
fn other_groups_and_missing_files_give_no_limit() {
    check("0::/../a", ("/", V2), &[("memory.max", "7")], None);
    check("0::/ab", ("/a", V2), &[("memory.max", "7")], None);
    assert_eq!(linux::limits(&linux::groups(&|_| String::new()), &|_| String::new()), []);
}

#[test]
fn the_tightest_limit_lowers_only_a_default_budget() {
    for (limits, expected_mib) in [
        (vec![], 256),
        (vec![Machine(64 << 30), Cgroup(512 << 20), AddressSpace(448 << 20)], 256),
        (vec![Machine(401 << 20)], 200),
        (vec![Machine(400 << 20), Cgroup(128 << 20)], 64),
        (vec![Cgroup(128 << 20), AddressSpace(240 << 20)], 48),
        (vec![Cgroup(0)], 32),
    ] {
        let mut settings = BrokerSettings::default();
        let is_lowered = HostMemory::fit(&mut settings, limits.clone()).deciding.is_some();
        assert_eq!((settings.memory_budget, is_lowered), (expected_mib << 20, expected_mib < 256));
        settings.apply(BUDGET, "256MiB").unwrap();
        HostMemory::fit(&mut settings, limits);
        assert_eq!(settings.memory_budget, 256 << 20);
    }
}

#[test]
fn ten_thousand_declared_topics_fit_into_a_small_container() {
    let topic = |n| format!("[topics.orders-{n}]\npartitions = 3\n\"retention.ms\" = \"7d\"\n\n");
    let file = Vec::from_iter((0..10_000).map(topic)).concat();
    assert!(file_cost(file.as_bytes()) < Cgroup(128 << 20).spare(0));
}

#[test]
fn the_usage_omits_caches_and_is_that_of_the_fullest_limit() {
    let v1 = "rss 1\nshmem 2\ntotal_cache 900\ntotal_rss_huge 7\ntotal_rss 50\ntotal_shmem 2\ntotal_dirty 9";
    let v2 = "anon_thp 7\nanon 50\nfile 900\nsock 20\nslab_reclaimable 9\nslab_unreclaimable 3\nfile_dirty 4";
    for (system, stat, available_kib, [limit, used, sockets, dirty]) in
        [(V1, v1, 8, [1000, 52, 0, 9]), (V2, v2, 8, [1000, 73, 20, 4]), (V2, v2, 1, [8192, 7168, 0, 0])]
    {
        let read = |path: &Path| match path.to_str().unwrap() {
            "/proc/self/cgroup" => "4:memory:/a/b\n0::/a/b".into(),
            "/proc/self/mountinfo" => format!("2 1 0:9 / /c rw - {system}"),
            "/proc/meminfo" => format!("MemTotal: 8 kB\nMemAvailable: {available_kib} kB"),
            "/c/a/memory.max" | "/c/a/memory.limit_in_bytes" => "1000".into(),
            "/c/a/memory.stat" => stat.into(),
            _ => String::new(),
        };
        let usage = linux::usage(&linux::groups(&read), &read);
        assert_eq!(usage, Some(HostUsage { limit, used, sockets, dirty }));
    }
}

#[test]
fn a_limit_from_after_the_start_counts_and_only_version_1_hides_sockets() {
    for (system, unlimited, socket_bytes) in [(V1, "9223372036854771712", 4096), (V2, "max", 0)] {
        let limit = std::cell::Cell::new(unlimited);
        let read = |path: &Path| match path.to_str().unwrap() {
            "/proc/self/cgroup" => "4:memory:/a/b\n0::/a/b".into(),
            "/proc/self/mountinfo" => format!("2 1 0:9 / /c rw - {system}"),
            "/c/a/memory.max" | "/c/a/memory.limit_in_bytes" => limit.get().into(),
            _ => String::new(),
        };
        let groups = linux::groups(&read);
        let found =
            || (linux::usage(&groups, &read).map(|it| it.limit), linux::hidden_socket_bytes(&groups, &read));
        assert_eq!(found(), (None, 0));
        limit.set("1000");
        assert_eq!(found(), (Some(1000), socket_bytes));
    }
}

#[test]
fn a_group_counts_its_usable_swap_and_ignores_memory_high() {
    for (system, file, text, used) in [
        (V2, "/c/a/memory.high", "100", 3000 - 1024),
        (V2, "/c/a/memory.swap.max", "300", 2800),
        (V2, "/c/a/b/memory.swap.max", "0", 3000),
        (V2, "/proc/sys/vm/swappiness", "0", 3000),
        (V1, "/c/a/b/memory.swappiness", "60", 2600),
        (V1, "/c/a/b/memory.swappiness", "0", 3000),
    ] {
        let v1 = "total_rss 3000\ntotal_swap 100\nhierarchical_memsw_limit 4500";
        let read = |path: &Path| match path.to_str().unwrap() {
            "/proc/self/cgroup" => "4:memory:/a/b\n0::/a/b".into(),
            "/proc/self/mountinfo" => format!("2 1 0:9 / /c rw - {system}"),
            "/proc/meminfo" => "SwapFree: 1 kB".into(),
            "/c/a/memory.max" | "/c/a/memory.limit_in_bytes" => "4000".into(),
            "/c/a/memory.swap.current" => "100".into(),
            "/c/a/memory.stat" => String::from(if system == V1 { v1 } else { "anon 3000" }),
            other => String::from(if other == file { text } else { "" }),
        };
        let usage = linux::usage(&linux::groups(&read), &read).unwrap();
        assert_eq!((usage.limit, usage.used), (4000, used), "{file} is {text}");
    }
}

#[test]
fn the_zfs_cache_counts_only_with_its_minimum() {
    let read = |path: &Path| match path.to_str().unwrap() {
        "/proc/meminfo" => String::from("MemTotal: 8 kB\nMemAvailable: 1 kB"),
        _ => String::from("c_min    4    1000\ndata_size    4    9\nsize    4    6000"),
    };
    assert_eq!(linux::usage(&[], &read).unwrap().used, 7168 - 5000);
}

#[test]
fn a_shortage_names_the_disk_and_ends() {
    let clock = Arc::new(ManualClock::default());
    let host = OwnHost { conditions: Conditions::new(clock.clone()) };
    for dirty_mib in [1, 20] {
        host.report_shortage(HostUsage {
            limit: 128 << 20,
            used: 99 << 20,
            sockets: 0,
            dirty: dirty_mib << 20,
        });
        let detail = &host.conditions.cases("memory-pressure")[0].detail;
        assert!(detail.contains("99 of 128 MiB") && detail.contains("disk") == (dirty_mib == 20), "{detail}");
    }
    clock.advance(Duration::from_secs(60));
    assert!(host.conditions.cases("memory-pressure").is_empty());
}

#[test]
fn the_advised_budget_fits_the_host() {
    for (limit_mib, expected) in [(4096, Some("512MiB")), (800, Some("400MiB")), (512, None)] {
        let conditions = Conditions::new(Arc::new(ManualClock::default()));
        let host = HostMemory { limits: vec![Cgroup(limit_mib << 20)], deciding: None };
        advise_budget(&conditions, host.advice(256 << 20));
        conditions.raise(&MEMORY_WAITS, Case::of_broker(&"a client waits"));
        let case = &conditions.cases("memory-waits")[0];
        assert_eq!(
            case.command.as_ref().and_then(|it| it.words.strip_prefix("ottla serve --memory ")),
            expected
        );
        assert_eq!(case.detail.contains("limited to 512 MiB, so add memory"), expected.is_none());
    }
}

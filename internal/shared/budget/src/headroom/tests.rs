use std::sync::atomic::AtomicUsize;

use super::*;

/// A host with 128 MiB.
#[derive(Default)]
struct SmallHost {
    used_mib: AtomicUsize,
    measurements: AtomicUsize,
    reports: AtomicUsize,
}

impl Host for Arc<SmallHost> {
    fn usage(&self) -> Option<HostUsage> {
        self.measurements.fetch_add(1, Relaxed);
        Some(HostUsage { limit: 128 * MIB, used: self.used_mib.load(Relaxed) * MIB, ..HostUsage::default() })
    }

    fn report_shortage(&self, _: HostUsage) {
        self.reports.fetch_add(1, Relaxed);
    }
}

fn with_used(mib: usize) -> (Headroom, Arc<SmallHost>) {
    let host = Arc::new(SmallHost { used_mib: mib.into(), ..SmallHost::default() });
    let headroom = Headroom::default();
    headroom.watch(Box::new(host.clone()));
    (headroom, host)
}

async fn timed<T>(work: impl Future<Output = T>) -> (T, Duration) {
    let start = Instant::now();
    (work.await, start.elapsed())
}

#[tokio::test(start_paused = true)]
async fn work_starts_or_takes_turns_or_is_refused() {
    for (used, bytes, expected) in [
        (80, MIB, (Ok(()), Duration::ZERO)),
        (80, 10 * MIB, (Ok(()), PAUSE)),
        (105, MIB, (Ok(()), PAUSE)),
        (105, 10 * MIB, (Err(NoHeadroom), WAIT_MAX)),
        (130, SMALL_WORK_BYTES, (Ok(()), Duration::ZERO)),
    ] {
        let (headroom, host) = with_used(used);
        assert_eq!(timed(headroom.admit(bytes)).await, expected, "{bytes} bytes beside {used} MiB");
        assert_eq!(host.reports.load(Relaxed) == 0, expected.1.is_zero());
    }
}

#[tokio::test(start_paused = true)]
async fn small_batches_share_a_wait_and_pass_even_if_memory_stays_full() {
    for (used, expected) in [(100, PAUSE), (127, WAIT_MAX)] {
        let (headroom, _) = with_used(used);
        let start = Instant::now();
        for _ in 0..200 {
            headroom.delay(1000).await;
        }
        assert_eq!(start.elapsed(), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn large_work_lets_smaller_work_pass_and_starts_when_memory_returns() {
    let (headroom, host) = with_used(105);
    let smaller = async {
        assert!(timed(headroom.admit(MIB)).await.1 <= 2 * PAUSE && headroom.is_short());
        host.used_mib.store(20, Relaxed);
    };
    assert_eq!(tokio::join!(headroom.admit(20 * MIB), smaller).0, Ok(()));
    assert!(!headroom.is_short());
}

#[tokio::test(start_paused = true)]
async fn memory_that_work_has_yet_to_take_is_not_given_twice() {
    let (headroom, _) = with_used(90);
    let claim = headroom.claim(16 * MIB).await;
    assert_eq!(headroom.admit(10 * MIB).await, Err(NoHeadroom));
    drop(claim);
    assert_eq!(timed(headroom.admit(10 * MIB)).await, (Ok(()), PAUSE));
    assert_eq!(timed(headroom.admit(10 * MIB)).await, (Ok(()), SETTLING_TIME));
}

#[tokio::test(start_paused = true)]
async fn a_claim_beyond_the_free_memory_does_not_stop_small_work() {
    let (headroom, _) = with_used(100);
    let (_claim, ((), waited)) = tokio::join!(headroom.claim(16 * MIB), timed(headroom.delay(1000)));
    assert_eq!(waited, 2 * PAUSE);
}

#[test]
fn small_requests_rarely_measure() {
    let (headroom, host) = with_used(24);
    assert!((0..100_000).all(|_| headroom.has_room(1000)));
    assert_eq!(host.measurements.load(Relaxed), 3);
}

#[test]
fn dirty_pages_alone_hold_nothing_back() {
    let usage = HostUsage { limit: 128 * MIB, used: 40 * MIB, sockets: 0, dirty: 88 * MIB };
    assert_eq!(usage.room(), 28 * MIB);
}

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

    fn hidden_socket_bytes(&self) -> usize {
        4096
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

#[tokio::test(start_paused = true)]
async fn a_hundred_large_requests_of_one_line_do_not_starve_the_other() {
    for (many, one) in [(Line::Reads, Line::Others), (Line::Others, Line::Reads)] {
        let (headroom, _) = with_used(90);
        let started = Arc::new(AtomicUsize::new(0));
        let others = [(); 100].map(|()| {
            let headroom = headroom.clone();
            let started = started.clone();
            tokio::spawn(async move {
                loop {
                    started.fetch_add(headroom.admit_from(many, 6 * MIB).await.is_ok().into(), Relaxed);
                }
            })
        });
        sleep(Duration::from_millis(1234)).await;
        let (admitted, waited) = timed(headroom.admit_from(one, 12 * MIB)).await;
        assert!(admitted.is_ok() && waited <= SETTLING_TIME + 4 * PAUSE, "{admitted:?} after {waited:?}");

        let before = started.load(Relaxed);
        assert_eq!(headroom.admit_from(one, 100 * MIB).await, Err(NoHeadroom));
        assert!(started.load(Relaxed) >= before + 2, "work that never fits has stopped the other line");
        others.iter().for_each(|task| task.abort());
    }
}

#[test]
fn receive_buffers_share_a_sixteenth_of_a_small_host() {
    const OWN: usize = 128 << 10;
    let (headroom, _) = with_used(24);
    headroom.measure();
    let [mut first, mut second, mut third] = [(); 3].map(|()| SocketShare::new(&headroom));
    assert_eq!((first.resize(OWN + 6 * MIB), second.resize(OWN)), (None, Some(OWN)));
    assert_eq!(second.resize(OWN + 6 * MIB), Some(OWN + 2 * MIB));
    drop(first);
    assert_eq!((second.resize(OWN + MIB), third.resize(OWN)), (None, None));
    assert_eq!(third.resize(32 * MIB), Some(OWN + 7 * MIB));
    assert_eq!(SocketShare::new(&Headroom::default()).resize(32 * MIB), None);
}

#[test]
fn sockets_that_the_host_does_not_report_count_while_they_are_open() {
    let (headroom, _) = with_used(70);
    let sockets = Vec::from_iter((0..10 * 1024).map(|_| SocketShare::new(&headroom)));
    assert_eq!((headroom.measure().unwrap().used, headroom.try_admit(MIB)), (110 * MIB, Err(NoHeadroom)));
    drop(sockets);
    assert_eq!(headroom.measure().unwrap().used, 70 * MIB);
}

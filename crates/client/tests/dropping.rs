//! Drops futures at every point at which they wait, and checks that the documented guarantees hold.

use std::{
    future::{Future, poll_fn},
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
        mpsc,
    },
    task::{Context, Poll, Wake, Waker},
    thread::{self, Thread},
    time::Duration,
};

use ottla_client::{
    Kafka, block_on,
    producer::{Delivery, Producer, Record},
};
use ottla_testing::Cluster;

const MINUTE: Duration = Duration::from_secs(60);

/// A waker that unparks a thread and counts the calls.
struct Woken {
    thread: Thread,
    times: AtomicUsize,
}

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.times.fetch_add(1, Ordering::SeqCst);
        self.thread.unpark();
    }
}

/// Polls a future up to `polls` times, each time after it was woken, and drops it. Returns its result if it
/// was ready.
fn drop_after<F: Future>(polls: usize, future: F) -> Option<F::Output> {
    let woken = Arc::new(Woken { thread: thread::current(), times: AtomicUsize::new(0) });
    let waker = Waker::from(woken.clone());
    let mut future = Box::pin(future);
    for poll in 1..=polls {
        let before = woken.times.load(Ordering::SeqCst);
        if let Poll::Ready(ready) = Pin::new(&mut future).poll(&mut Context::from_waker(&waker)) {
            return Some(ready);
        }
        if poll < polls {
            while woken.times.load(Ordering::SeqCst) == before {
                thread::park();
            }
        }
    }
    None
}

/// A topic with one partition whose leader hangs, and a producer whose memory budget is used up.
fn full() -> (Cluster, Producer, Vec<Delivery>) {
    let cluster = Cluster::builder().nodes(1).topic("orders", 1).start();
    let kafka = Kafka::builder([cluster.bootstrap_servers()]).memory_budget(2 << 20).build().unwrap();
    let producer = kafka.producer().linger(Duration::ZERO).build().unwrap();
    block_on(producer.send(large("first"))).unwrap();
    cluster.freeze(1);
    let mut deliveries = Vec::new();
    while let Ok(delivery) = producer.try_send(large("fills")) {
        deliveries.push(delivery);
    }
    assert!(deliveries.len() > 5);
    (cluster, producer, deliveries)
}

/// A record that is larger than half a batch.
fn large(value: &str) -> Record {
    Record::new("orders").key(vec![b'x'; 60 << 10]).value(value.to_owned()).partition(0)
}

fn is_written(cluster: &Cluster, value: &str) -> bool {
    cluster.records("orders", 0).iter().any(|record| record.value.as_deref() == Some(value.as_bytes()))
}

#[test]
fn a_dropped_enqueue_has_accepted_the_record_or_never_sends_it() {
    for polls in 0.. {
        let (cluster, producer, deliveries) = full();
        let enqueue = producer.enqueue(large("dropped"));
        // The first poll finds no space. After the broker is back, more polls are needed.
        let is_ready = if polls <= 1 {
            let ready = drop_after(polls, enqueue);
            cluster.thaw(1);
            ready
        } else {
            cluster.thaw(1);
            drop_after(polls, enqueue)
        };
        for delivery in deliveries {
            block_on(delivery).unwrap();
        }
        // Dropping the future lets other senders proceed.
        block_on(producer.send(large("after"))).unwrap();
        let was_accepted = is_ready.is_some();
        drop(is_ready);
        block_on(producer.close(MINUTE));
        assert_eq!(is_written(&cluster, "dropped"), was_accepted, "after {polls} polls");
        if was_accepted {
            return assert!(polls >= 1);
        }
    }
}

#[test]
fn a_sender_proceeds_when_the_one_before_it_gives_up() {
    let (cluster, producer, deliveries) = full();
    let mut gives_up = Box::pin(producer.enqueue(large("gives up")));
    let nobody = Waker::noop();
    assert!(gives_up.as_mut().poll(&mut Context::from_waker(nobody)).is_pending());
    let (polls, polled) = mpsc::channel();
    let waits = {
        let producer = producer.clone();
        thread::spawn(move || {
            let mut send = Box::pin(producer.send(large("waits")));
            let sent = block_on(poll_fn(|context| {
                let poll = send.as_mut().poll(context);
                let _ = polls.send(());
                poll
            }));
            sent.unwrap()
        })
    };
    // The second sender must wait behind the first before the broker is back.
    polled.recv().unwrap();
    cluster.thaw(1);
    for delivery in deliveries {
        block_on(delivery).unwrap();
    }
    // The waiting sender was woken, but has not been polled.
    drop(gives_up);
    waits.join().unwrap();
    block_on(producer.close(MINUTE));
    assert!(!is_written(&cluster, "gives up"));
}

#[test]
fn a_dropped_send_still_delivers_an_accepted_record() {
    for polls in 1.. {
        let cluster = Cluster::builder().nodes(1).topic("orders", 1).start();
        let kafka = Kafka::builder([cluster.bootstrap_servers()]).build().unwrap();
        let producer = kafka.producer().build().unwrap();
        let sent = drop_after(polls, producer.send(Record::new("orders").value("sent")));
        let report = block_on(producer.close(MINUTE));
        assert!(report.failed + report.unsent == 0, "{report:?}");
        assert!(is_written(&cluster, "sent"), "after {polls} polls");
        if sent.is_some() {
            return;
        }
    }
}

#[test]
fn dropping_a_delivery_does_not_cancel_the_record() {
    for polls in 0.. {
        let cluster = Cluster::builder().nodes(1).topic("orders", 1).start();
        let kafka = Kafka::builder([cluster.bootstrap_servers()]).build().unwrap();
        let producer = kafka.producer().build().unwrap();
        let delivery = producer.try_send(Record::new("orders").value("sent")).unwrap();
        let told = drop_after(polls, delivery);
        block_on(producer.close(MINUTE));
        assert!(is_written(&cluster, "sent"), "after {polls} polls");
        if told.is_some() {
            return;
        }
    }
}

#[test]
fn dropped_flush_and_close_futures_still_take_effect() {
    for polls in 0..3 {
        let (cluster, producer, deliveries) = full();
        assert!(drop_after(polls.min(1), producer.flush(MINUTE)).is_none());
        if polls > 0 {
            assert!(drop_after(1, producer.close(MINUTE)).is_none());
            let error = producer.try_send(large("late")).unwrap_err();
            assert_eq!(error.kind(), ottla_client::ErrorKind::Closed);
        }
        cluster.thaw(1);
        for delivery in deliveries {
            block_on(delivery).unwrap();
        }
        block_on(producer.close(MINUTE));
    }
}

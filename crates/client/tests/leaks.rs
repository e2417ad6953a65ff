//! Creates and drops many clients in every state, and checks that no memory, thread or file descriptor is left.
//! `OTTLA_CLIENTS` sets the number of clients that never reach a broker.

use std::{
    env, fs,
    net::TcpListener,
    pin::pin,
    task::{Context, Waker},
    thread,
    time::Duration,
};

use ottla_client::{Kafka, Record, block_on};
use ottla_simulator::{heap_bytes, in_own_process};
use ottla_testing::{Broker, Proxy};
use ottla_testing_internal::{TestBroker, eventually, refusing_address};

const CLIENTS_PER_STATE: usize = 100;
/// The growth of memory counts from this many clients on.
const FIRST: usize = 1000;
const HEAP_GROWTH_MAX_KIB: usize = 128;
/// Resident memory also shows leaked stacks. It varies with the number of threads that happen to run at the same time.
const RESIDENT_GROWTH_MAX_KIB: usize = 8 << 10;

fn resident_kib() -> usize {
    let status = fs::read_to_string("/proc/self/status").unwrap();
    let line = status.lines().find(|line| line.starts_with("VmRSS:")).unwrap();
    line.split_whitespace().nth(1).unwrap().parse().unwrap()
}

/// The numbers of threads and file descriptors.
fn open() -> (usize, usize) {
    let entries = |dir| fs::read_dir(dir).unwrap().count();
    (entries("/proc/self/task"), entries("/proc/self/fd"))
}

/// Waits until no more are open than `before`.
fn settle(before: (usize, usize)) {
    let is_settled = |(threads, descriptors)| threads <= before.0 && descriptors <= before.1;
    assert!(
        eventually(|| is_settled(open())),
        "{:?} threads and descriptors are open, {before:?} were",
        open()
    );
}

#[test]
fn clients_that_never_reached_a_broker_leak_nothing() {
    in_own_process(|| {
        let clients: usize = env::var("OTTLA_CLIENTS").map_or(1500, |clients| clients.parse().unwrap());
        let silent = TcpListener::bind("127.0.0.1:0").unwrap();
        let refused = refusing_address();
        let addresses = [silent.local_addr().unwrap().to_string(), refused.to_string()];
        let make = |number: usize| {
            let kafka = Kafka::builder([&*addresses[number / 2 % 2]]).build().unwrap();
            if number.is_multiple_of(2) {
                return;
            }
            let mut connect = pin!(kafka.connect());
            assert!(connect.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
            if number.is_multiple_of(3) {
                let producer = kafka.producer().drop_grace(Duration::ZERO).build().unwrap();
                drop(producer.try_send(Record::new("orders").value("lost")).unwrap());
            }
        };
        // The first clients open what a process opens only once.
        let threads = open().0;
        (0..4).for_each(make);
        settle((threads, usize::MAX));
        let before = open();
        let mut heap_before = 0;
        let mut resident_before = 0;
        for number in 0..clients {
            make(number);
            // Clients are closed in groups of a realistic size.
            if number % 50 == 49 {
                settle(before);
            }
            if number + 1 == FIRST {
                heap_before = heap_bytes();
                resident_before = resident_kib();
            }
        }
        settle(before);
        let heap = heap_bytes().saturating_sub(heap_before) / 1024;
        let resident = resident_kib().saturating_sub(resident_before);
        println!("{clients} clients: the heap grew by {heap} KiB, and resident memory by {resident} KiB");
        assert!(heap <= HEAP_GROWTH_MAX_KIB && resident <= RESIDENT_GROWTH_MAX_KIB);
    });
}

#[test]
fn dropped_clients_leak_nothing() {
    in_own_process(|| {
        let broker = Broker::start();
        let proxy = Proxy::to(broker.address(1));
        proxy.swallow(true);
        let refused = refusing_address();
        let one_of_each = || {
            // States: unused, connected, refused, and connecting to a silent peer.
            drop(Kafka::builder([refused.to_string()]).build().unwrap());
            block_on(Kafka::builder([broker.bootstrap_servers()]).connect()).unwrap();
            let hurried = Kafka::builder([refused.to_string()]).call_timeout(Duration::from_millis(1));
            block_on(hurried.connect()).unwrap_err();
            let silent = Kafka::builder([proxy.address().to_string()]).call_timeout(Duration::from_millis(1));
            block_on(silent.connect()).unwrap_err();
        };
        one_of_each();
        thread::park_timeout(Duration::from_millis(200));
        let before = open();
        (0..CLIENTS_PER_STATE).for_each(|_| one_of_each());
        settle(before);
        assert!(eventually(|| broker.counts().connections_open <= 1), "{:?}", broker.counts());
    });
}

#[tokio::test]
async fn a_cancelled_connect_leaves_no_task_behind() {
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let silent_address = silent.local_addr().unwrap();
    let refused = refusing_address();
    let alive = || tokio::runtime::Handle::current().metrics().num_alive_tasks();
    for address in [refused, silent_address] {
        let hour = Duration::from_secs(3600);
        let kafka = Kafka::builder([address.to_string()]).call_timeout(hour).on_current_runtime();
        let kafka = kafka.connect_timeout(hour).request_timeout(hour).build().unwrap();
        tokio::time::timeout(Duration::from_millis(20), kafka.connect()).await.unwrap_err();
        assert!(alive() >= 2, "the client did not start connecting");
        drop(kafka);
        let gone = async {
            while alive() > 0 {
                tokio::task::yield_now().await;
            }
        };
        // This is long before the deadline and the timeouts of a connection.
        tokio::time::timeout(Duration::from_secs(60), gone).await.unwrap();
    }
}

#[test]
fn a_client_without_a_runtime_starts_and_ends_its_own_thread() {
    in_own_process(|| {
        let broker = TestBroker::start(&[]);
        let threads = || {
            let tasks = fs::read_dir("/proc/self/task").unwrap();
            let name =
                |task: std::io::Result<fs::DirEntry>| fs::read_to_string(task.unwrap().path().join("comm"));
            tasks.filter_map(|task| name(task).ok()).filter(|name| name.trim() == "ottla-client").count()
        };
        let kafka = Kafka::builder([broker.address().to_string()]).build().unwrap();
        block_on(kafka.connect()).unwrap();
        assert!(threads() >= 1);
        drop(kafka);
        assert!(eventually(|| threads() == 0));
    });
}

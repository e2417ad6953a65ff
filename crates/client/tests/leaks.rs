//! Creates and drops many clients in every state, and checks that nothing is left.

use std::{fs, net::TcpListener, thread, time::Duration};

use ottla_client::{Kafka, block_on};
use ottla_testing::{Broker, Proxy};
use ottla_testing_internal::{eventually, refusing_address};

/// The number of clients per state.
const CLIENTS: usize = 100;

fn entries(dir: &str) -> usize {
    fs::read_dir(dir).unwrap().count()
}

#[test]
fn dropped_clients_leak_nothing() {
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
    let settled = |wanted: (usize, usize)| {
        for _ in 0..6000 {
            let now = (entries("/proc/self/task"), entries("/proc/self/fd"));
            if now <= wanted {
                return;
            }
            thread::park_timeout(Duration::from_millis(10));
        }
        panic!(
            "{} threads and {} descriptors, {wanted:?} before",
            entries("/proc/self/task"),
            entries("/proc/self/fd")
        );
    };
    one_of_each();
    thread::park_timeout(Duration::from_millis(200));
    let before = (entries("/proc/self/task"), entries("/proc/self/fd"));
    (0..CLIENTS).for_each(|_| one_of_each());
    settled(before);
    assert!(eventually(|| broker.counts().connections_open <= 1), "{:?}", broker.counts());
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

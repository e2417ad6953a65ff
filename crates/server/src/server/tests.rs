//! Tests of servers inside a program.

use std::{
    fs,
    net::{TcpListener, TcpStream},
    path::Path,
    task::{Context, Waker},
    time::Duration,
};

use ottla_client::{Kafka, Record, block_on, consumer::StartAt};
use ottla_simulator::in_own_process;
use ottla_storage::{Clock, SystemClock};
use ottla_storage_memory::{MemoryOptions, MemoryStorage};
use ottla_testing_internal::time_limit;

use super::*;

fn start(dir: &Path) -> Server {
    Server::builder().data(dir).start_blocking().unwrap()
}

/// Produces a value, and returns the first one of the topic.
async fn produce_and_consume(server: &Server, value: &'static str) -> Vec<u8> {
    let kafka = Kafka::builder([server.address().to_string()]).allow_auto_create_topics(true);
    let kafka = kafka.on_current_runtime().build().unwrap();
    kafka.producer().build().unwrap().send(Record::new("t").value(value)).await.unwrap();
    let mut consumer = kafka.consumer().build().unwrap();
    consumer.assign_topic("t", StartAt::Earliest).await.unwrap();
    consumer.recv().await.unwrap().value().unwrap().into()
}

#[tokio::test]
async fn two_servers_keep_their_own_records_across_restarts() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let (a, b) = (start(dirs[0].path()), start(dirs[1].path()));
    assert_eq!([produce_and_consume(&a, "a").await, produce_and_consume(&b, "b").await], [b"a", b"b"]);
    assert_eq!((a.http_address(), a.mqtt_address()), (None, None));
    a.shutdown().await.unwrap();
    drop(b);
    for (dir, first) in dirs.iter().zip([b"a", b"b"]) {
        assert_eq!(produce_and_consume(&start(dir.path()), "later").await, first);
    }
}

#[tokio::test]
async fn a_server_takes_a_storage_and_the_last_value_of_a_setting() {
    let storage = Box::new(MemoryStorage::new(MemoryOptions::default()));
    let server =
        Server::builder().storage(storage).set("node.id", 2).set("node.id", 3).start().await.unwrap();
    assert_eq!(produce_and_consume(&server, "a").await, b"a");
    assert_eq!(server.broker().settings().node_id, 3);
}

#[tokio::test]
async fn no_part_of_the_broker_outlives_a_shutdown() {
    let dir = tempfile::tempdir().unwrap();
    let server =
        Server::builder().data(dir.path()).mqtt("127.0.0.1:0").http("127.0.0.1:0").start().await.unwrap();
    assert_eq!(produce_and_consume(&server, "a").await, b"a");
    let broker = server.broker();
    broker.transactions().init_transactions("id", None, Duration::from_secs(9)).await.unwrap();
    let queue =
        broker.queues().open(&"g".into(), broker.topics().named("t").unwrap(), 0, &Arc::default()).unwrap();
    // The parts and the queues all hold this.
    let env = Arc::downgrade(broker.env());
    server.shutdown().await.unwrap();
    drop(queue);
    assert_eq!(env.strong_count(), 0);
}

#[test]
fn errors_name_their_cause() {
    let dir = tempfile::tempdir().unwrap();
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let _running = start(dir.path());
    let builder = || Server::builder().data(dir.path());
    for (builder, cause) in [
        (Server::builder(), "needs a place for its data"),
        (builder(), "is in use"),
        (builder().set("num.partition", 1), "num.partitions"),
        (builder().listen(taken.local_addr().unwrap()), "cannot listen on"),
    ] {
        let error = builder.start_blocking().unwrap_err().to_string();
        assert!(error.contains(cause), "{error}");
    }
}

#[test]
fn a_start_that_is_given_up_releases_its_directory() {
    let dir = tempfile::tempdir().unwrap();
    let mut context = Context::from_waker(Waker::noop());
    for wait_ms in [0, 5, 300] {
        let mut starting = Box::pin(Server::builder().data(dir.path()).start());
        let _ = starting.as_mut().poll(&mut context);
        thread::park_timeout(Duration::from_millis(wait_ms));
    }
    block_on(start(dir.path()).shutdown()).unwrap();
}

#[test]
fn a_server_starts_within_50_ms() {
    let start_time = |_| {
        let dir = tempfile::tempdir().unwrap();
        let clock = SystemClock::new();
        let server = start(dir.path());
        TcpStream::connect(server.address()).unwrap();
        clock.monotonic()
    };
    let mut times = Vec::from_iter((0..5).map(start_time));
    times.sort();
    assert!(times[2] < time_limit(Duration::from_millis(50)), "{times:?}");
}

#[cfg(all(target_os = "linux", target_env = "gnu"))]
#[test]
fn repeated_starts_leave_nothing_behind() {
    in_own_process(|| {
        let round = || {
            let dir = ottla_testing_internal::scratch_dir();
            let builder = || Server::builder().data(dir.path()).mqtt("127.0.0.1:0").http("127.0.0.1:0");
            let server = builder().start_blocking().unwrap();
            builder().start_blocking().unwrap_err();
            let runtime = runtime::Builder::new_current_thread().enable_all().build().unwrap();
            assert_eq!(runtime.block_on(produce_and_consume(&server, "a")), b"a");
            let _open = [server.mqtt_address(), server.http_address()]
                .map(|it| TcpStream::connect(it.unwrap()).unwrap());
            server.shutdown_blocking().unwrap();
        };
        let count = |dir| fs::read_dir(dir).unwrap().count();
        let status = |name| {
            fs::read_to_string("/proc/self/status")
                .unwrap()
                .lines()
                .find(|it| it.starts_with(name))
                .map(String::from)
        };
        // glibc catches a signal of its own as soon as a process has threads, and Rust catches SIGBUS.
        let bus_handler = || {
            // SAFETY: the call only writes the action, which is valid when it is zero.
            unsafe {
                let mut action = std::mem::zeroed::<libc::sigaction>();
                libc::sigaction(libc::SIGBUS, std::ptr::null(), &mut action);
                action.sa_sigaction
            }
        };
        let threads = count("/proc/self/task");
        let handlers = (status("SigCgt"), bus_handler());
        // Libraries keep a little after their first use, such as Tokio's pipe for signals.
        (0..5).for_each(|_| round());
        let files = || {
            let links =
                fs::read_dir("/proc/self/fd").unwrap().filter_map(|it| fs::read_link(it.ok()?.path()).ok());
            Vec::from_iter(links)
        };
        let open = files();
        let bytes = ottla_simulator::heap_bytes();
        for _ in 0..ottla_sweep::sample_or_full(5, 100) {
            round();
            assert_eq!(files(), open);
        }
        // The system lists a thread for a moment after it was joined.
        assert!(ottla_testing_internal::eventually(|| count("/proc/self/task") == threads));
        assert_eq!((status("SigCgt"), bus_handler()), handlers);
        let grown = ottla_simulator::heap_bytes().saturating_sub(bytes);
        println!("the heap has grown by {grown} bytes");
        assert!(grown < 64 << 10);
    });
}

#[test]
fn a_file_can_declare_an_ordered_topic_and_the_settings_of_its_view() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("ottla.toml");
    fs::write(
        &file,
        "[topics.all]\nretention.ms = -1\n[topics.orders]\norder.view = 'all'\nretention.ms = 5\n",
    )
    .unwrap();
    for _ in 0..2 {
        let server =
            Server::builder().data(dir.path().join("data")).config_file(&file).start_blocking().unwrap();
        let topics = server.broker().topics();
        let view = topics.view_of(topics.named("orders").unwrap()).unwrap();
        assert_eq!((&*view.name, view.settings.retention_age), ("all", None));
    }
}

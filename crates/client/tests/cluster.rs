//! A client and a broker in one process: connecting, and managing topics.

use std::{
    net::{SocketAddr, TcpListener},
    thread,
    time::Duration,
};

use ottla_client::{
    ErrorKind, Kafka,
    admin::{NewTopic, TopicListing},
    block_on,
};
use ottla_testing_internal::{TestBroker, refusing_address};

fn client(addresses: &[SocketAddr]) -> Kafka {
    Kafka::builder(addresses.iter().map(SocketAddr::to_string)).build().unwrap()
}

#[test]
fn a_cluster_is_described() {
    let broker = TestBroker::start(&[]);
    let kafka = client(&[broker.address()]);
    block_on(kafka.connect()).unwrap();
    let cluster = block_on(kafka.admin().describe_cluster()).unwrap();
    assert!(cluster.cluster_id.is_some());
    assert_eq!(cluster.brokers.len(), 1);
    assert_eq!(cluster.controller, Some(cluster.brokers[0].id));
    assert_eq!(cluster.brokers[0].address, broker.address().to_string());
}

#[test]
fn topics_are_created_listed_described_and_deleted() {
    let broker = TestBroker::start(&[]);
    let admin = client(&[broker.address()]).admin();
    let orders = NewTopic::new("orders").partitions(3).replication_factor(1).setting("retention.ms", "1000");
    let wrong = NewTopic::new("wrong").setting("retention.ms", "long");
    let created = block_on(admin.create_topics([orders.clone(), NewTopic::new("events"), wrong])).unwrap();
    let [(first, Ok(())), (second, Ok(())), (third, Err(error))] = &created[..] else {
        panic!("{created:?}")
    };
    assert_eq!([first, second, third], ["orders", "events", "wrong"]);
    assert_eq!(error.kind(), ErrorKind::Broker);
    assert!(error.to_string().contains("retention.ms"), "{error}");

    let again = block_on(admin.create_topics([orders])).unwrap();
    assert!(again[0].1.as_ref().unwrap_err().to_string().contains("TOPIC_ALREADY_EXISTS"), "{again:?}");
    assert_eq!(own_topics(&block_on(admin.list_topics()).unwrap()), ["events", "orders"]);

    let described = block_on(admin.describe_topics(["nothing", "orders"])).unwrap();
    assert_eq!(described[0].1.as_ref().unwrap_err().kind(), ErrorKind::UnknownTopic);
    let orders = described[1].1.as_ref().unwrap();
    assert!(orders.id.is_some() && !orders.is_internal);
    assert_eq!(orders.partitions.iter().map(|partition| partition.partition).collect::<Vec<_>>(), [0, 1, 2]);
    assert!(orders.partitions.iter().all(|partition| partition.leader.is_some()));

    let deleted = block_on(admin.delete_topics(["orders", "nothing"])).unwrap();
    assert!(deleted[0].1.is_ok());
    assert_eq!(deleted[1].1.as_ref().unwrap_err().kind(), ErrorKind::UnknownTopic);
    assert_eq!(own_topics(&block_on(admin.list_topics()).unwrap()), ["events"]);
}

#[test]
fn one_reachable_bootstrap_address_is_enough() {
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let broker = TestBroker::start(&[]);
    for _ in 0..5 {
        let seeds = [silent.local_addr().unwrap(), refusing_address(), broker.address()];
        block_on(client(&seeds).admin().describe_cluster()).unwrap();
    }
}

#[test]
fn connecting_times_out_if_no_broker_responds() {
    let kafka = Kafka::builder([refusing_address().to_string()])
        .call_timeout(Duration::from_secs(1))
        .build()
        .unwrap();
    let error = block_on(kafka.connect()).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Timeout);
    let cause = std::error::Error::source(&error).unwrap().to_string();
    assert!(cause.contains("cannot connect to 127.0.0.1:"), "{cause}");
    // The second attempt hits the backoff of the connection.
    assert_eq!(block_on(kafka.admin().list_topics()).unwrap_err().kind(), ErrorKind::Timeout);
}

#[test]
fn properties_make_a_client() {
    let broker = TestBroker::start(&[]);
    let address = broker.address().to_string();
    let kafka = Kafka::from_properties([("bootstrap.servers", &*address), ("client.id", "shop")]).unwrap();
    block_on(kafka.connect()).unwrap();
    let error = Kafka::from_properties([("boostrap.servers", &*address)]).unwrap_err();
    assert!(error.to_string().contains("did you mean bootstrap.servers?"), "{error}");
}

#[test]
fn an_invalid_address_is_a_config_error() {
    for seeds in [vec![], vec!["kafka"]] {
        assert_eq!(Kafka::builder(seeds).build().unwrap_err().kind(), ErrorKind::Config);
    }
}

#[test]
fn a_broker_that_moved_is_found_through_the_bootstrap_addresses() {
    let dir = tempfile::tempdir().unwrap();
    let first = TestBroker::in_directory(dir.path(), &[]);
    let address = first.address();
    let later = TcpListener::bind("127.0.0.1:0").unwrap();
    let kafka = client(&[address, later.local_addr().unwrap()]);
    let admin = kafka.admin();
    block_on(admin.create_topics([NewTopic::new("orders")])).unwrap();
    drop(first);
    // No broker is running, so the call waits. The broker that starts at the other address answers it.
    let listing = thread::spawn(move || block_on(admin.list_topics()));
    let second = TestBroker::in_directory(dir.path(), &[]);
    let to = second.address();
    drop(thread::spawn(move || forward(&later, to)));
    assert_eq!(own_topics(&listing.join().unwrap().unwrap()), ["orders"]);
}

/// The names of all topics that are not internal.
fn own_topics(listed: &[TopicListing]) -> Vec<&str> {
    listed.iter().filter(|topic| !topic.is_internal).map(|topic| &*topic.name).collect()
}

/// Forwards connections to another address until the test ends.
fn forward(listener: &TcpListener, to: SocketAddr) {
    while let Ok((mut here, _)) = listener.accept() {
        let Ok(mut there) = std::net::TcpStream::connect(to) else { return };
        let (Ok(mut back_here), Ok(mut back_there)) = (here.try_clone(), there.try_clone()) else { return };
        drop(thread::spawn(move || std::io::copy(&mut here, &mut there)));
        drop(thread::spawn(move || std::io::copy(&mut back_there, &mut back_here)));
    }
}

//! TLS, SASL and dialers against our broker. `external` runs against any broker.

mod external;
mod sasl;
mod settings;
mod tls;

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::{Duration, SystemTime},
};

use futures_util::future::try_join_all;
use ottla_client::{
    ErrorKind, Kafka, KafkaBuilder, Record,
    admin::NewTopic,
    config::{Acks, Dialer},
    consumer::StartAt,
    error::Reason,
};
use ottla_testing_internal::{Security, TestBroker};
use tokio::{
    io::BufStream,
    net::TcpStream,
    time::{Instant, sleep, timeout},
};

/// Only a hang takes this long. It is shorter than the client's own limit for calls.
const PATIENCE: Duration = Duration::from_secs(40);
/// Every wrong password and token contains this.
const SECRET: &str = "hunter2";

#[derive(Clone, Default)]
struct Count(Arc<AtomicUsize>);

impl Count {
    /// Counts, and returns the number before.
    fn add(&self) -> usize {
        self.0.fetch_add(1, Ordering::Relaxed)
    }

    fn get(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }
}

fn client(broker: &TestBroker) -> KafkaBuilder {
    Kafka::builder([broker.address().to_string()])
}

/// A dialer that counts its connections. They send only when they are flushed.
fn counting(dials: &Count) -> Dialer {
    let dials = dials.clone();
    Dialer::new(move |host, port| {
        dials.add();
        async move {
            let stream = TcpStream::connect((host, port)).await?;
            stream.set_nodelay(true)?;
            Ok(BufStream::new(stream))
        }
    })
}

async fn new_topic(kafka: &Kafka) -> String {
    let topic = format!("public-{}", SystemTime::UNIX_EPOCH.elapsed().unwrap().as_nanos());
    kafka.admin().create_topics([NewTopic::new(&topic).partitions(1)]).await.unwrap().remove(0).1.unwrap();
    topic
}

/// Produces small and large records, and reads them through a group.
async fn check_round_trip(builder: KafkaBuilder) {
    let kafka = builder.connect().await.unwrap();
    let topic = new_topic(&kafka).await;
    let producer = kafka.producer().build().unwrap();
    let values = [1, 300_000, 20].map(|times| "tea".repeat(times));
    for value in &values {
        producer.send(Record::new(&*topic).value(value.clone())).await.unwrap();
    }
    check_values(&kafka, &topic, values).await;
}

async fn check_values(kafka: &Kafka, topic: &str, values: impl IntoIterator<Item = String>) {
    let mut member = kafka.consumer().group_id(topic).subscribe([topic]).unwrap();
    for value in values {
        let record = member.recv_timeout(PATIENCE).await.unwrap().unwrap();
        assert!(record.value().unwrap()[..] == *value.as_bytes(), "at {}", record.offset());
        let _ = member.ack(&record);
    }
    member.commit().await.unwrap();
    member.close().await.unwrap();
}

/// Pipelines requests for longer than a session, rests for another, and goes on. No connection may be replaced.
async fn check_renewal(builder: KafkaBuilder, session: Duration, acks: Acks) {
    let dials = Count::default();
    let kafka = builder.dialer(counting(&dials)).build().unwrap();
    let topic = new_topic(&kafka).await;
    let record = |number: usize| Record::new(&*topic).value(number.to_string());
    // With an acknowledgement, because Kafka's new partitions are not ready at once.
    kafka.producer().build().unwrap().send(record(0)).await.unwrap();
    let producer = kafka.producer().acks(acks).idempotence(acks == Acks::All).batch_size(0).build().unwrap();
    let mut consumer = kafka.consumer().build().unwrap();
    consumer.assign_topic(&*topic, StartAt::Earliest).await.unwrap();
    consumer.recv().await.unwrap();
    let began = Instant::now();
    let dialed = dials.get();
    let mut sent = 1;
    while began.elapsed() < session.mul_f32(1.1) {
        try_join_all((sent..sent + 8).map(|number| producer.send(record(number)))).await.unwrap();
        sent += 8;
        // Without acknowledgements, a slow broker could otherwise fall behind by most of such a short session.
        for _ in 0..8 {
            timeout(PATIENCE, consumer.recv()).await.unwrap().unwrap();
        }
        sleep(Duration::from_millis(20)).await;
    }
    sleep(session).await;
    producer.send(record(sent)).await.unwrap();
    kafka.admin().list_topics().await.unwrap();
    assert_eq!(dials.get(), dialed);
    check_values(&kafka, &topic, (0..=sent).map(|number| number.to_string())).await;
}

/// Connecting, a call, a send and a member all fail with `Auth` and this text. Returns the reason, which they all share.
async fn check_refused(builder: KafkaBuilder, expected: &str) -> Option<Reason> {
    let shown = format!("{builder:?}");
    let kafka = builder.build().unwrap();
    let failing = async {
        let mut consumer = kafka.consumer().build().unwrap();
        consumer.assign([("public", 0, Default::default())]);
        let Ok(ottla_client::consumer::Event::Retrying(retried)) = consumer.next_event().await else {
            panic!("no refusal")
        };
        drop(consumer);
        [
            retried,
            kafka.connect().await.unwrap_err(),
            kafka.admin().list_topics().await.unwrap_err(),
            kafka.producer().build().unwrap().send(Record::new("public")).await.unwrap_err().error().clone(),
            kafka.consumer().group_id("public").subscribe(["public"]).unwrap().recv().await.unwrap_err(),
        ]
    };
    let errors = timeout(PATIENCE, failing).await.expect(expected);
    let reason = errors[0].reason();
    for error in errors {
        assert_eq!(error.reason(), reason, "{error}");
        assert_eq!(error.kind(), ErrorKind::Auth, "{error}");
        assert!(error.to_string().contains(expected), "{error}");
        assert!(!format!("{error:?} {shown} {kafka:?}").contains(SECRET), "{error}");
    }
    reason
}

#[tokio::test]
async fn a_dialer_gets_unresolved_names_and_is_asked_again_after_an_error() {
    let broker = Security::default().start();
    let dials = Count::default();
    let address = broker.address();
    let dialer = Dialer::new(move |host, port| {
        let number = dials.add();
        async move {
            match (number, (&*host, port) == ("localhost", address.port())) {
                (1, true) | (2.., false) => TcpStream::connect(address).await,
                _ => Err(std::io::Error::other("the proxy is down")),
            }
        }
    });
    check_round_trip(Kafka::builder([format!("localhost:{}", address.port())]).dialer(dialer)).await;
}

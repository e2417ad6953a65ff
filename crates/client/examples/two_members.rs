//! Two members of a group share the partitions of a topic, until you press Enter. Each has a thread, and there is no
//! runtime. Members in different processes work the same way.
//!
//!     cargo run -p ottla-client --example two_members -- localhost:9092 billing orders

use std::{
    env, io,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    thread,
    time::Duration,
};

use ottla_client::{Error, Kafka, config::Assignor};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    static STOP: AtomicBool = AtomicBool::new(false);
    let [brokers, group, topic] =
        env::args().skip(1).collect::<Vec<_>>().try_into().map_err(|_| "give BROKERS GROUP TOPIC")?;
    thread::spawn(|| {
        io::stdin().lines().next();
        STOP.store(true, Relaxed);
    });
    Ok(share(&brokers, &group, &topic, &STOP, |member, line| println!("member {member} {line}"))?)
}

/// Runs the members 0 and 1 until `stop` is set.
pub fn share(
    brokers: &str,
    group: &str,
    topic: &str,
    stop: &AtomicBool,
    print: impl Fn(usize, String) + Sync,
) -> Result<(), Error> {
    let kafka = Kafka::builder(brokers.split(',')).build()?;
    // With this assignor, a rebalance stops only the partitions that move.
    let settings = kafka.consumer().group_id(group).assignors([Assignor::CooperativeSticky]);
    let read = |number| {
        let mut member = settings.clone().subscribe([topic])?.into_blocking();
        let mut assignment = Vec::new();
        while !stop.load(Relaxed) {
            let record = member.recv_timeout(Duration::from_millis(100))?;
            if member.assignment() != assignment {
                assignment = member.assignment();
                print(number, format!("has {} partitions", assignment.len()));
            }
            if let Some(record) = record {
                print(number, format!("read partition {} at {}", record.partition(), record.offset()));
                member.ack(&record);
            }
        }
        member.close()
    };
    thread::scope(|scope| {
        let other = scope.spawn(|| read(1));
        read(0).and(other.join().expect("the other member has panicked"))
    })
}

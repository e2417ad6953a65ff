//! Brokers and servers fail under load. No record is lost or doubled, and no group rebalances.

use std::{
    collections::BTreeSet,
    env, thread,
    time::{Duration, Instant},
};

use ottla_protocol::{
    ErrorCode, Str,
    messages::{
        find_coordinator::FindCoordinatorRequest,
        heartbeat::HeartbeatRequest,
        join_group::{JoinGroupRequest, JoinGroupRequestProtocol},
        list_offsets::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic},
        produce::{PartitionProduceData, ProduceRequest, TopicProduceData},
        sync_group::SyncGroupRequest,
    },
};
use ottla_records::{BatchBuilder, NewRecord};
use ottla_testing::Direction;
use ottla_testing_internal::{TestClient, eventually, time_limit};
use rustix::process::Signal;

use super::{
    deployment::Deployment,
    load::{Load, Stall},
};

/// The limit for a single stall on a machine that may be busy with other tests.
const STALL_MAX: Duration = Duration::from_secs(20);

fn rounds() -> usize {
    env::var("OTTLA_CLUSTER_ROUNDS").map_or(1, |rounds| rounds.parse().unwrap())
}

/// Prints the median of some times. It must be within the limit if there are several rounds, and with
/// `OTTLA_CHECK_TIMES=1` even if there is only one.
fn report(what: &str, mut times: Vec<Duration>, limit: Duration) {
    times.sort();
    let median = times[times.len() / 2];
    let longest = times[times.len() - 1];
    let limit = if times.len() > 1 { limit } else { time_limit(limit).min(STALL_MAX) };
    println!("{what}: median {median:.2?} (limit {limit:?}), longest {longest:.2?}, {} rounds", times.len());
    assert!(longest < STALL_MAX && median <= limit, "{what}: {times:?}");
}

/// The only member of a classic group.
struct Member(HeartbeatRequest);

impl Member {
    fn join(deployment: &Deployment, group_id: Str) -> Self {
        let mut client = coordinator(deployment, &group_id).unwrap();
        let join = JoinGroupRequest {
            group_id: group_id.clone(),
            session_timeout_ms: 600_000,
            rebalance_timeout_ms: 10_000,
            protocol_type: "test".into(),
            protocols: vec![JoinGroupRequestProtocol { name: "test".into(), ..Default::default() }],
            ..Default::default()
        };
        let joined = client.call(3, &join);
        let generation_id = joined.generation_id;
        let member_id = joined.member_id;
        let sync = SyncGroupRequest {
            group_id: group_id.clone(),
            generation_id,
            member_id: member_id.clone(),
            ..Default::default()
        };
        assert_eq!(client.call(2, &sync).error_code, ErrorCode::NONE);
        Self(HeartbeatRequest { group_id, generation_id, member_id, ..Default::default() })
    }

    /// Checks that the member is still in its first generation. A broker closes connections until it has rejoined the cluster.
    fn check(&self, deployment: &Deployment) {
        assert!(
            eventually(|| {
                let answer = coordinator(deployment, &self.0.group_id)
                    .and_then(|mut client| Some(client.try_call(2, &self.0).ok()?.error_code));
                assert!(
                    matches!(answer, None | Some(ErrorCode::NONE | ErrorCode::NOT_COORDINATOR)),
                    "{answer:?}"
                );
                answer == Some(ErrorCode::NONE)
            }),
            "a group has a coordinator"
        );
    }
}

fn coordinator(deployment: &Deployment, group: &Str) -> Option<TestClient> {
    let request = FindCoordinatorRequest { key: group.clone(), ..Default::default() };
    let found = TestClient::connect(deployment.brokers[0].address).try_call(2, &request).ok()?.node_id;
    deployment
        .brokers
        .iter()
        .find(|broker| broker.id == found)
        .map(|broker| TestClient::connect(broker.address))
}

/// A cluster under load, with groups on all brokers.
pub(super) struct Trial {
    load: Load,
    members: Vec<Member>,
    pub(super) deployment: Deployment,
}

impl Trial {
    fn start() -> Self {
        Self::on(Deployment::start(3))
    }

    pub(super) fn on(deployment: Deployment) -> Self {
        let load = Load::start(&deployment);
        let members =
            (0..9).map(|number| Member::join(&deployment, format!("group-{number}").into())).collect();
        Self { load, members, deployment }
    }

    /// Causes a fault, waits until all partitions work in spite of it, and mends it. Returns the stall of the fault.
    pub(super) fn survive(
        &mut self,
        cause: impl FnOnce(&mut Deployment),
        mend: impl FnOnce(&mut Deployment),
    ) -> Stall {
        self.load.await_progress();
        cause(&mut self.deployment);
        let stall = self.load.await_progress();
        mend(&mut self.deployment);
        self.deployment.start_missing();
        self.load.await_progress();
        self.members.iter().for_each(|member| member.check(&self.deployment));
        stall
    }

    /// Repeats a fault of one broker, with each broker in turn.
    fn measure(
        &mut self,
        what: &str,
        rounds: usize,
        cause: fn(&mut Deployment, usize),
        mend: fn(&mut Deployment, usize),
    ) {
        let stall = |round| {
            self.survive(|deployment| cause(deployment, round % 3), |deployment| mend(deployment, round % 3))
                .all
        };
        report(what, (1..=rounds).map(stall).collect(), Duration::from_secs(5));
    }

    pub(super) fn finish(self) {
        println!("{} records were acknowledged and read", self.load.finish());
        self.deployment.check_storage();
    }
}

#[test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
fn brokers_fail() {
    let mut trial = Trial::start();
    trial.measure("SIGKILL", rounds(), |it, at| _ = it.brokers[at].end(Signal::KILL), |_, _| {});
    trial.measure(
        "SIGTERM",
        rounds(),
        |it, at| assert_eq!(it.brokers[at].end(Signal::TERM), Some(0)),
        |_, _| {},
    );
    trial.measure(
        "SIGSTOP",
        rounds(),
        |it, at| it.brokers[at].signal(Signal::STOP),
        |it, at| {
            it.brokers[at].signal(Signal::CONT);
            it.await_balance();
        },
    );
    let stall = trial
        .survive(|it| it.brokers[1].to_postgres.swallow(true), |it| it.brokers[1].to_postgres.swallow(false));
    report("one broker is cut off from Postgres", vec![stall.all], STALL_MAX);
    let stall =
        trial.survive(|it| it.brokers[2].to_s3.swallow(true), |it| it.brokers[2].to_s3.swallow(false));
    report("one broker is cut off from S3", vec![stall.all], STALL_MAX);
    trial.finish();
}

#[test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
fn servers_fail() {
    let mut trial = Trial::start();
    let delay = |ms| {
        move |it: &mut Deployment| {
            it.brokers.iter().for_each(|it| it.to_s3.delay(Direction::ToClient, Duration::from_millis(ms)))
        }
    };
    report("S3 answers 1.2 s late", vec![trial.survive(delay(1200), delay(0)).all], STALL_MAX);

    let outage = Duration::from_secs(5);
    let without_s3 = |it: &mut Deployment| {
        it.s3.kill();
        thread::sleep(outage);
        it.s3.start_again();
    };
    let stall = trial.survive(without_s3, |_| {});
    println!("S3 is away for {outage:?}: {stall:.2?}");
    assert!(
        stall.all >= outage - Duration::from_secs(1) && stall.small < stall.all - Duration::from_secs(2),
        "{stall:?}"
    );

    let restart = |it: &mut Deployment| {
        it.postgres.kill();
        it.postgres.start_again();
    };
    report("Postgres crashes and restarts", vec![trial.survive(restart, |_| {}).all], STALL_MAX);

    let standby = trial.deployment.postgres.start_standby();
    let fail_over = |it: &mut Deployment| {
        it.postgres.kill();
        standby.promote();
        it.brokers.iter().for_each(|broker| broker.to_postgres.set_server(standby.address()));
        it.postgres = standby;
    };
    report("Postgres fails over", vec![trial.survive(fail_over, |_| {}).all], STALL_MAX);
    trial.finish();
}

#[test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
fn the_others_take_over_a_thousand_partitions() {
    const PARTITIONS: i32 = 3000;
    let mut deployment = Deployment::start(3);
    deployment.ask(0, &format!("topic create many --partitions {PARTITIONS}"));
    let mut batch = BatchBuilder::new();
    batch.push(&NewRecord { value: Some(&[b'v'; 500]), ..NewRecord::default() }).unwrap();
    let records = batch.build().unwrap();
    let data = |index| PartitionProduceData { index, records: records.clone().into(), ..Default::default() };
    let produce = |partition_data| {
        let topic = TopicProduceData { name: "many".into(), partition_data, ..Default::default() };
        ProduceRequest { acks: -1, timeout_ms: 30_000, topic_data: vec![topic], ..Default::default() }
    };
    let end = |partition_index| ListOffsetsPartition { partition_index, timestamp: -1, ..Default::default() };
    let topic = ListOffsetsTopic {
        name: "many".into(),
        partitions: (0..PARTITIONS).map(end).collect(),
        ..Default::default()
    };
    let list = ListOffsetsRequest { replica_id: -1, topics: vec![topic], ..Default::default() };

    let mut times = Vec::new();
    for round in 1..=rounds() {
        // Each broker takes the batches of its own partitions.
        for address in deployment.addresses() {
            let mut client = TestClient::connect(address);
            let mut own = Vec::new();
            assert!(
                eventually(|| {
                    own = client.call(7, &list).topics.remove(0).partitions;
                    own.retain(|it| it.error_code.is_none());
                    own.len() == 1000
                }),
                "a broker leads its partitions"
            );
            let request = produce(own.iter().map(|it| data(it.partition_index)).collect());
            let answers = client.call(9, &request).responses.remove(0).partition_responses;
            assert_eq!(answers.iter().filter(|it| it.error_code.is_none()).count(), 1000);
        }
        let mut survivors = Vec::from_iter(
            [1, 2].map(|step| TestClient::connect(deployment.brokers[(round + step) % 3].address)),
        );
        let killed = Instant::now();
        deployment.brokers[round % 3].end(Signal::KILL);
        assert!(
            eventually(|| {
                let ends =
                    survivors.iter_mut().flat_map(|client| client.call(7, &list).topics.remove(0).partitions);
                let led = ends
                    .filter(|end| end.error_code.is_none())
                    .inspect(|end| assert_eq!(end.offset, round as i64));
                led.map(|end| end.partition_index).collect::<BTreeSet<_>>().len() == PARTITIONS as usize
            }),
            "the survivors lead all partitions"
        );
        times.push(killed.elapsed());
        deployment.start_missing();
    }
    report("the takeover of 1,000 partitions", times, Duration::from_secs(2));
}

//! Members come and go while random faults happen. [`Ledger`] checks the invariants.
//!
//! `OTTLA_FAULT_SECONDS` tries further seeds for that long, and `OTTLA_FAULT_SEED` is the first one. A seed fixes the
//! faults, but not the timing of the threads. Even seeds use only faults that must not cost a membership.

use std::{convert::Infallible, env, sync::Arc};

use ottla_client::{ErrorKind, consumer::RunError};
use ottla_testing::{Action, ErrorCode, Filter, Hook};
use parking_lot::Mutex;
use tokio::{sync::oneshot, time};

use super::{ledger::Ledger, *};

const PARTITIONS: i32 = 5;
const STEPS: usize = 60;
const MEMBERS_MAX: usize = 4;

#[test]
fn random_faults_break_no_invariant() {
    let variable = |name| env::var(name).map_or(0, |it| it.parse::<u64>().unwrap());
    let first = variable("OTTLA_FAULT_SEED");
    let end = Instant::now() + Duration::from_secs(variable("OTTLA_FAULT_SECONDS"));
    thread::scope(|scope| {
        for partition_work in 0..4 {
            let seeds = move || {
                (first + partition_work..)
                    .step_by(4)
                    .take_while(move |it| *it < first + 4 || Instant::now() < end)
            };
            scope.spawn(move || in_each_mode(|mode| seeds().for_each(|seed| check(mode, seed))));
        }
    });
}

/// The state that the members share.
struct Trial {
    fake: GroupCluster,
    ledger: Mutex<Ledger>,
    seed: u64,
    /// Whether faults may cost a membership.
    is_harsh: bool,
}

/// A linear congruential generator.
struct Dice(u64);

impl Dice {
    fn below(&mut self, end: usize) -> usize {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) as usize % end
    }

    fn pick<T: Clone>(&mut self, all: &[T]) -> T {
        all[self.below(all.len())].clone()
    }
}

fn check(mode: Mode, seed: u64) {
    let is_harsh = seed % 2 == 1;
    let fake = GroupCluster::on(
        Cluster::builder().topic(TOPIC, PARTITIONS),
        mode,
        if is_harsh { ms(600) } else { ms(10_000) },
    );
    let trial = Arc::new(Trial { fake, ledger: Mutex::default(), seed, is_harsh });
    let name = format!("{mode:?} with seed {seed}");
    println!("{name}");
    thread::Builder::new().name(name).spawn(move || trial.run()).unwrap().join().unwrap();
}

impl Trial {
    fn run(self: &Arc<Self>) {
        let cluster = &self.fake.cluster;
        let mut dice = Dice(self.seed);
        thread::scope(|scope| {
            // Dropping a sender stops its member.
            let mut members = Vec::new();
            let mut hooks = Vec::new();
            for step in 0..STEPS {
                if members.len() == MEMBERS_MAX || (members.len() > 1 && dice.below(10) == 0) {
                    members.swap_remove(dice.below(members.len()));
                } else if members.len() < 2 || dice.below(8) == 0 {
                    let (stop, stopped) = oneshot::channel();
                    members.push(stop);
                    scope.spawn(move || runtime().block_on(self.serve(step, stopped)));
                }
                self.append(&mut dice);
                let hook = self.disturb(&mut dice, &mut hooks);
                hooks.extend(hook);
                sleep(ms(dice.below(60) as u64));
            }
            hooks.into_iter().for_each(Hook::remove);
            (1..=NODES).for_each(|node| cluster.thaw(node));
            self.await_commits();
            let group = || cluster.group_members(GROUP);
            assert!(eventually(|| group().len() == members.len()), "{:?}", group());
        });
        let ledger = self.ledger.lock();
        assert!(ledger.violations.is_empty() && ledger.unfinished.is_empty(), "{ledger:?}");
        ledger.check_owners(self.is_harsh);
        assert!(eventually(|| cluster.counts().connections_open == 0), "{:?}", cluster.counts());
    }

    fn append(&self, dice: &mut Dice) {
        let cluster = &self.fake.cluster;
        let mut ledger = self.ledger.lock();
        let partition = dice.below(PARTITIONS as usize) as i32;
        let count = 1 + dice.below(8);
        let first = cluster.append_compacted(TOPIC, partition, &records(count), dice.pick(&[0, 0, 3]));
        ledger.unfinished.extend((first..).take(count).map(|offset| (partition, offset)));
        if dice.below(3) == 0 {
            cluster.append_commit_marker(TOPIC, partition);
        }
        ledger.check_commit(cluster, partition);
    }

    fn await_commits(&self) {
        let cluster = &self.fake.cluster;
        let lag = |it| cluster.offsets(TOPIC, it).1 - cluster.committed(GROUP, TOPIC, it).unwrap_or(0);
        let lags = || Vec::from_iter((0..PARTITIONS).map(lag));
        let is_done = || lags().iter().all(|lag| *lag == 0);
        assert!(eventually(is_done), "{:?}, {:?}", lags(), cluster.group_members(GROUP));
    }

    /// Ends the earlier faults, and waits until each owner knows its epoch. A new commit proves that.
    fn await_current_epochs(&self, earlier: &mut Vec<Hook>) {
        earlier.drain(..).for_each(Hook::remove);
        for partition in 0..PARTITIONS {
            let mut ledger = self.ledger.lock();
            ledger.unfinished.insert((partition, self.fake.cluster.append(TOPIC, partition, &records(1))));
        }
        self.await_commits();
    }

    fn disturb(&self, dice: &mut Dice, earlier: &mut Vec<Hook>) -> Option<Hook> {
        let cluster = &self.fake.cluster;
        let heartbeat = self.fake.heartbeat_api();
        let (join, sync, stale) = match self.fake.mode {
            Mode::Kip848 => (heartbeat, heartbeat, ErrorCode::FENCED_MEMBER_EPOCH),
            _ => (ApiKey::JOIN_GROUP, ApiKey::SYNC_GROUP, ErrorCode::ILLEGAL_GENERATION),
        };
        let api = dice.pick(&[
            heartbeat,
            join,
            sync,
            ApiKey::OFFSET_COMMIT,
            ApiKey::OFFSET_FETCH,
            ApiKey::FIND_COORDINATOR,
        ]);
        let node = 1 + dice.below(NODES as usize) as i32;
        let once = |api, action| Some(cluster.on_request(Filter::api(api).times(1), action));
        let unavailable = ErrorCode::COORDINATOR_NOT_AVAILABLE;
        let fault = dice.below(if self.is_harsh { 18 } else { 14 });
        // With KIP-848, a member that misses two responses in a row can fall two epochs behind, and is then fenced.
        let can_lose_response = (2..=5).contains(&fault);
        if can_lose_response && self.fake.mode == Mode::Kip848 && !self.is_harsh {
            self.await_current_epochs(earlier);
        }
        match fault {
            0 => cluster.move_coordinator(GROUP, node),
            1 => cluster.move_leader(TOPIC, dice.below(PARTITIONS as usize) as i32, node),
            2 => return once(dice.pick(&[api, api, ApiKey::FETCH]), Action::LoseAnswer),
            3 => return once(api, dice.pick(&[Action::LoseRequest, Action::Delay(ms(100))])),
            4 => return once(api, dice.pick(&[Action::Fail(unavailable), Action::FailAfter(unavailable)])),
            5 => {
                cluster.kill(node);
                cluster.fence(node);
                cluster.revive(node);
            }
            6 | 7 => (1..=NODES).for_each(|node| cluster.thaw(node)),
            14 => cluster.freeze(cluster.coordinator(GROUP)?),
            15 => return once(dice.pick(&[heartbeat, sync]), Action::Fail(stale)),
            16 => return once(api, dice.pick(&[Action::Ignore, Action::Delay(ms(800))])),
            17 => {
                cluster.expel(GROUP, &cluster.group_members(GROUP).get(dice.below(2))?.id);
            }
            _ => {}
        }
        None
    }

    /// The program of a member. It uses `recv`, an ordered `run` or an unordered one.
    async fn serve(self: &Arc<Self>, number: usize, mut stopped: oneshot::Receiver<Infallible>) {
        let name = format!("client-{number}");
        let mut member = self.fake.consumer(self.fake.client().client_id(&name)).subscribe([TOPIC]).unwrap();
        let trial = self.clone();
        let owner = name.clone();
        member.on_rebalance(move |it| trial.ledger.lock().rebalance(&trial.fake.cluster, &owner, it));
        let handle = |record: Record| {
            self.ledger.lock().start(&name, &record);
            async move {
                time::sleep(ms(Dice(record.offset() as u64).pick(&[0, 0, 0, 2, 30]))).await;
                self.ledger.lock().finish(&self.fake.cluster, &record);
                Ok::<_, Infallible>(())
            }
        };
        let closed = match (self.seed + number as u64) % 3 {
            0 => loop {
                tokio::select! {
                    _ = &mut stopped => break member.close().await.map_err(RunError::Consumer),
                    () = time::sleep(ms(7)) => {}
                    record = member.recv() => {
                        let record = record.unwrap();
                        let Ok(()) = handle(record.clone()).await;
                        record.ack();
                    }
                }
            },
            1 => member.run(4, handle).until(stopped).await,
            _ => member.run(4, handle).unordered(6).until(stopped).await,
        };
        // A rebalance or an outage can prevent the last commit.
        if let Err(RunError::Consumer(error)) = closed {
            // After an ignored request, the next response has the wrong correlation id.
            let is_out_of_order = self.is_harsh && error.kind() == ErrorKind::DataCorruption;
            assert!(
                is_out_of_order || matches!(error.kind(), ErrorKind::Fenced | ErrorKind::Timeout),
                "{error}"
            );
        }
    }
}

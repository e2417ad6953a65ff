//! A broker with a faulty bucket, and brokers that continue from each of its cuts.

use std::{sync::Arc, thread, time::Duration};

use ottla_storage::SeededRandom;
use ottla_storage_bucket::{
    Bucket, BucketOptions, Copier, CopyOptions,
    cuts::{self, CutId, all_cuts},
    restore::{RestoreOptions, copy_to},
};
use ottla_storage_local::{Environment, LocalStorage, Options, RealDisk};
use ottla_testing_internal::{Setup, SimBucket, TestBroker, eventually};
use parking_lot::Mutex;
use tempfile::TempDir;

use super::run::Dice;

/// The settings and the random choices that all brokers of a test share.
pub struct Site<'a> {
    pub options: Options,
    pub setup: Setup<'a>,
    pub dice: &'a Dice,
}

/// A broker whose disk is lost when it is dropped.
pub struct Host {
    pub broker: TestBroker,
    /// An independent copy has none.
    copier: Option<Arc<Copier>>,
    pub store: SimBucket,
    _data: TempDir,
}

/// A cut, and two lengths of the history. The cut has the effects of the first events, and none of those after the second length.
#[derive(Clone, Copy, Debug)]
pub struct Moment {
    pub cut: CutId,
    pub certain: usize,
    pub possible: usize,
}

impl Site<'_> {
    pub fn start(&self) -> Host {
        self.start_with(&CopyOptions::default())
    }

    pub fn start_with(&self, copy: &CopyOptions) -> Host {
        self.open(SimBucket::new(self.dice.seed()), copy, None)
    }

    /// Takes over a copy of the store.
    pub fn take_over(&self, store: &SimBucket, cut: CutId) -> Host {
        // No broker runs on the copy.
        let copy = CopyOptions { waits_for_clones: false, ..CopyOptions::default() };
        self.open(store.snapshot(), &copy, Some(restore_options(cut)))
    }

    /// Takes over, or makes an independent copy. The two ways take turns.
    pub fn restore(&self, store: &SimBucket, cut: CutId) -> Host {
        if cut.number % 2 == 1 {
            return self.take_over(store, cut);
        }
        let data = TempDir::new().unwrap();
        let store = store.snapshot();
        let restored =
            copy_to(&self.environment(), data.path(), &bucket(&store), &restore_options(cut)).unwrap();
        assert_eq!((restored.cut, restored.lost), (cut, Vec::new()));
        let storage = LocalStorage::open(self.environment(), data.path(), &self.options).unwrap();
        Host { broker: TestBroker::over(storage, &self.setup), copier: None, store, _data: data }
    }

    fn open(&self, store: SimBucket, copy: &CopyOptions, restore: Option<RestoreOptions>) -> Host {
        let data = TempDir::new().unwrap();
        let (storage, copier) = ottla_storage_bucket::open(
            self.environment(),
            data.path(),
            &self.options,
            bucket(&store),
            copy,
            restore,
        )
        .unwrap();
        Host { broker: TestBroker::over(storage, &self.setup), copier: Some(copier), store, _data: data }
    }

    fn environment(&self) -> Environment {
        Environment {
            disk: Arc::new(RealDisk::new(false)),
            clock: self.setup.clock.clone(),
            random: Arc::new(SeededRandom::new(self.dice.seed())),
            faults: Arc::new(|fault: &str| panic!("the storage failed: {fault}")),
        }
    }
}

impl Host {
    /// Waits for a cut that has all earlier changes.
    pub fn cut(&self, is_base: bool) -> CutId {
        let copier = self.copier.as_ref().unwrap();
        let mut cut = Err(String::new());
        let _ = eventually(|| {
            cut = if is_base { copier.base_now() } else { copier.cut_now() };
            cut.is_ok()
        });
        cut.unwrap()
    }

    /// Returns the cuts that have earlier moments of an outage. `mark` returns the length of the history.
    pub fn cut_after_outage(&self, mark: &dyn Fn() -> usize) -> Vec<Moment> {
        let certain = mark();
        let first = self.cut(false);
        self.store.set_down(true);
        (0..30).for_each(|_| thread::park_timeout(Duration::from_millis(100)));
        self.store.set_down(false);
        let last = self.cut(false);
        let possible = mark();
        let cuts = all_cuts(&bucket(&self.store)).unwrap().into_iter().map(|it| it.id);
        cuts.filter(|cut| first < *cut && *cut < last).map(|cut| Moment { cut, certain, possible }).collect()
    }

    /// Asks for cuts and bases side by side, while calls to the bucket fail. `mark` returns the length of the history.
    /// The result also has the cuts that the broker has made meanwhile by itself.
    pub fn cut_at_random(&self, dice: &Dice, mark: &(dyn Fn() -> usize + Sync)) -> Vec<Moment> {
        let asked = Mutex::new(Vec::new());
        let ask = |count: usize, is_base: bool| {
            for _ in 0..count {
                thread::park_timeout(Duration::from_millis(dice.pick(&[0, 10, 40])));
                let moment = Moment { certain: mark(), cut: self.cut(is_base), possible: mark() };
                asked.lock().push(moment);
            }
        };
        self.store.set_delay(Duration::from_millis(2));
        self.store.set_faults(5);
        thread::scope(|scope| {
            scope.spawn(|| ask(2, true));
            ask(4, false);
        });
        ask(2, false);
        self.store.set_faults(0);
        let asked = asked.into_inner();
        let with_bounds = |cut: CutId| {
            let certain = asked.iter().filter(|it| it.cut <= cut).map(|it| it.certain).max()?;
            let possible = asked.iter().filter(|it| it.cut >= cut).map(|it| it.possible).min()?;
            Some(Moment { cut, certain, possible: possible.max(certain) })
        };
        let moments = Vec::from_iter(
            all_cuts(&bucket(&self.store)).unwrap().iter().filter_map(|it| with_bounds(it.id)),
        );
        assert!(
            asked.iter().all(|one| moments.iter().any(|it| it.cut == one.cut)),
            "a confirmed cut is missing"
        );
        moments
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        self.copier.iter().for_each(|copier| copier.abandon());
    }
}

/// Its objects are small, so that cuts have several parts, and batches span objects. Its time limit keeps histories short.
fn bucket(store: &SimBucket) -> Bucket {
    let options = BucketOptions { object_bytes: 128 << 10, ..BucketOptions::new("sim://bucket", 8 << 20) };
    Bucket::new(store.objects(), options).unwrap().with_time_limit(Duration::from_millis(200))
}

fn restore_options(cut: CutId) -> RestoreOptions {
    RestoreOptions { target: cuts::Target::Cut(cut), ..RestoreOptions::default() }
}

//! A data directory, and what a broker's storage finds in it.

use std::{
    cell::RefCell,
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    sync::Arc,
};

use ottla_records::{BatchHeader, Batches, RecordBatch};
use ottla_storage::{
    AbortedSearch, Log, LogSettings, ManualClock, ReadPiece, ReadRequest, SeededRandom, Storage,
};
use ottla_storage_local::{Environment, LocalStorage, Options, RealDisk};
use ottla_storage_tools::{inspect, offline::StoredData};
use ottla_testing_internal::scratch_dir;
use ottla_transfer::{Job, Summary, TransferError, import};
use tempfile::TempDir;

use crate::kafka::{Kafka, NOW};

pub struct Ottla {
    pub root: TempDir,
    pub data: PathBuf,
}

/// A partition as consumers see it.
#[derive(Debug, Default, PartialEq)]
pub struct Seen {
    pub bounds: (i64, i64),
    /// The batches that have records.
    pub batches: Vec<Vec<u8>>,
    /// The offset and the producer of each batch that `read_committed` hides.
    pub aborted: Vec<(i64, i64)>,
}

impl Ottla {
    pub fn new() -> Self {
        let root = scratch_dir();
        Self { data: root.path().join("data"), root }
    }

    pub fn imported(kafka: &Kafka) -> Self {
        let ottla = Self::new();
        let before = files(&kafka.path());
        ottla.import(&[kafka]).unwrap();
        assert_eq!(files(&kafka.path()), before);
        ottla
    }

    pub fn import(&self, sources: &[&Kafka]) -> Result<String, String> {
        self.import_of_brokers(sources, &[])
    }

    pub fn import_of_brokers(&self, sources: &[&Kafka], brokers: &[(i32, usize)]) -> Result<String, String> {
        self.run(&[], |job| import(job, &Vec::from_iter(sources.iter().map(|it| it.path())), brokers, false))
    }

    pub fn import_the_rest(&self, source: &Kafka) -> Result<String, String> {
        self.run(&[], |job| import(job, &[source.path()], &[], true))
    }

    /// Returns the output or the error.
    pub fn run(
        &self,
        topics: &[&str],
        work: impl Fn(&Job<'_>) -> Result<Summary, TransferError>,
    ) -> Result<String, String> {
        let output = RefCell::new(Vec::new());
        let topics = Vec::from_iter(topics.iter().map(ToString::to_string));
        let print = &|line: &str| output.borrow_mut().push(line.to_owned());
        let done =
            work(&Job { data: &self.data, topics: &topics, now: NOW, random: &SeededRandom::new(1), print });
        done.map(|summary| format!("{}\n{summary}", output.take().join("\n")))
            .map_err(|error| error.to_string())
    }

    pub fn stored(&self) -> StoredData {
        inspect::check(&self.data, &mut |problem| panic!("{problem}")).unwrap();
        StoredData::open(&self.data).unwrap()
    }

    pub fn start(&self) -> LocalStorage {
        let environment = Environment {
            disk: Arc::new(RealDisk::new(false)),
            clock: Arc::new(ManualClock::at(NOW.0)),
            random: Arc::new(SeededRandom::new(1)),
            faults: Arc::new(|fault: &str| panic!("{fault}")),
        };
        LocalStorage::open(
            environment,
            &self.data,
            &Options { wal_file_bytes: 1 << 20, ..Options::default() },
        )
        .unwrap()
    }

    /// Checks the directory, and reads all partitions as a broker does.
    pub async fn read(&self) -> BTreeMap<String, Seen> {
        let topics = self.stored().topics;
        let mut all = BTreeMap::new();
        let storage = self.start();
        for topic in topics {
            for (index, id) in topic.logs.iter().enumerate() {
                all.insert(
                    format!("{}-{index}", topic.name),
                    read(&storage.open_log(*id, LogSettings::default())).await,
                );
            }
        }
        storage.close().await.unwrap();
        all
    }
}

async fn read(log: &Arc<dyn Log>) -> Seen {
    let bounds = log.bounds();
    let mut next = bounds.log_start;
    let mut batches = Vec::new();
    while next < bounds.high_watermark {
        let mut bytes = Vec::new();
        for piece in log.clone().read(ReadRequest::new(next, 1 << 20)).await.unwrap().pieces {
            let at = bytes.len();
            bytes.resize(at + piece.len(), 0);
            match piece {
                ReadPiece::Memory(piece) => bytes[at..].copy_from_slice(&piece),
                ReadPiece::File(range) => drop(range.file.read_at(&mut bytes[at..], range.at).unwrap()),
            }
        }
        let read: Vec<RecordBatch> = Batches::new(bytes.into()).map_while(Result::ok).collect();
        next = read.last().unwrap().header().next_offset();
        batches.extend(read.iter().filter(|it| it.header().record_count > 0).map(|it| it.bytes().to_vec()));
    }
    let search = log
        .clone()
        .find_aborted(AbortedSearch::new(bounds.log_start..bounds.last_stable, 1000))
        .await
        .unwrap();
    let mut listed = search.into_found();
    let mut aborted = Vec::new();
    for header in batches.iter().map(|batch| BatchHeader::parse(batch).unwrap()) {
        match listed.iter().position(|it| it.0 <= header.base_offset && it.1 == header.producer_id) {
            Some(at) if header.is_control() => drop(listed.remove(at)),
            Some(_) => aborted.push((header.base_offset.0, header.producer_id.0)),
            None => {}
        }
    }
    Seen { bounds: (bounds.log_start.0, bounds.last_stable.0), batches, aborted }
}

/// All files below a directory.
pub fn files(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let paths = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    paths
        .flat_map(
            |path| {
                if path.is_dir() { files(&path) } else { [(path.clone(), fs::read(path).unwrap())].into() }
            },
        )
        .collect()
}

/// A copy of a reference data directory of the storage crate.
pub fn golden(name: &str) -> Ottla {
    let ottla = Ottla::new();
    let from = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../storage/local/tests/golden").join(name);
    for (path, bytes) in files(&from) {
        let to = ottla.data.join(path.strip_prefix(&from).unwrap());
        fs::create_dir_all(to.parent().unwrap()).unwrap();
        fs::write(to, bytes).unwrap();
    }
    ottla
}

#[track_caller]
pub fn says(text: impl AsRef<str>, part: &str) {
    assert!(text.as_ref().contains(part), "{part:?} is not in {}", text.as_ref());
}

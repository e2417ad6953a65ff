//! A repair takes a damaged batch of an ordered topic from its view, and the other way round.

use std::{collections::BTreeMap, fs, path::Path, sync::Arc};

use bytes::Bytes;
use ottla_records::{LogId, TopicId, batch::HEADER_SIZE};
use ottla_storage::{Log, NewTopic, ORDER_TOPIC, ORDER_VIEW, Storage};
use ottla_storage_local::LocalStorage;
use ottla_storage_tools::{inspect, repair::Repair};
use ottla_testing_internal::scratch_dir;

use super::killed::read_all;
use crate::fixture::{RECORDS, Writer, batch, contents, copy, files_of, open, read_bytes, settings};

const VIEW: usize = 2;
const MAGIC_AT: usize = 16;

#[tokio::test]
async fn a_damaged_batch_comes_back_from_its_twin_unless_both_are_damaged() {
    let original = scratch_dir();
    let store = open(original.path());
    let topic = new_topic(1, "ledger", 2, (ORDER_VIEW, "all"));
    let view = new_topic(2, "all", 1, (ORDER_TOPIC, "ledger"));
    store.topics().create_ordered(topic, view).await.unwrap();
    let all = logs(&store);
    let mut writer = Writer::new(&store);
    let mut count = 0;
    let has_segments = |id| {
        original.path().join(format!("logs/{id}")).exists() && files_of(original.path(), id, "log").len() > 1
    };
    // All batches have the same length.
    while !(1..=3).map(LogId).all(has_segments) {
        writer.write_ordered(&all[0], Some(all[VIEW].clone()), batch(count)).await;
        writer.write_ordered(&all[1], Some(all[VIEW].clone()), batch(count + 100_000)).await;
        count += 1;
    }
    let mut content = Vec::new();
    for log in &all {
        content.push(read_all(log).await);
    }
    // The log and the number of each damaged batch, and the number of lost records.
    let cases: [(&[(usize, i64)], usize); 4] = [
        (&[(0, 0), (0, 1), (1, 5), (VIEW, 7)], 0),
        (&[(1, count - 1), (VIEW, 2 * count - 4)], 0),
        (&[(VIEW, 2 * count - 1)], 0),
        (&[(0, 3), (VIEW, 6)], 6),
    ];
    let mut headers = Vec::new();
    for (damaged, _) in cases {
        let mut own = Vec::new();
        for (log, number) in damaged {
            own.push(read_bytes(&all[*log], number * RECORDS, 1).await.unwrap().slice(..HEADER_SIZE));
        }
        headers.push(own);
    }
    store.close().await.unwrap();

    for ((damaged, lost), headers) in cases.into_iter().zip(headers) {
        let dir = scratch_dir();
        copy(original.path(), dir.path());
        damage_all_copies(dir.path(), &headers);
        let repair = Repair::plan(dir.path()).unwrap();
        let text = repair.to_string();
        assert_eq!(text.contains("No lost record was found"), lost == 0, "{damaged:?}: {text}");
        assert_eq!(text.contains("restored from the other copy"), lost == 0, "{damaged:?}: {text}");
        repair.apply().unwrap();
        inspect::check(dir.path(), &mut |problem| panic!("{problem}")).unwrap();
        let store = open(dir.path());
        let mut missing = 0;
        for (log, before) in logs(&store).iter().zip(&content) {
            let found = read_all(log).await;
            assert!(found.iter().all(|(offset, record)| before[offset] == *record), "{text}");
            missing += before.len() - found.len();
        }
        assert_eq!(missing, lost, "{damaged:?}: {text}");
        store.close().await.unwrap();
    }
}

fn new_topic(number: u8, name: &str, partitions: u32, (setting, value): (&str, &str)) -> NewTopic {
    let settings = BTreeMap::from([(setting.into(), value.into())]);
    NewTopic { id: TopicId([number; 16]), name: name.into(), partitions, settings, replicas: None }
}

fn logs(store: &LocalStorage) -> [Arc<dyn Log>; 3] {
    [1, 2, 3].map(|id| store.open_log(LogId(id), settings()))
}

/// Changes a record of the batches with these headers, in segments and in the write-ahead log.
fn damage_all_copies(dir: &Path, headers: &[Bytes]) {
    for (path, mut bytes) in ["logs", "wal"].into_iter().flat_map(|part| contents(&dir.join(part))) {
        for at in 0..bytes.len().saturating_sub(500) {
            if bytes[at + MAGIC_AT] == 2 && headers.iter().any(|header| bytes[at..].starts_with(header)) {
                bytes[at + 500] = b'!';
            }
        }
        fs::write(path, bytes).unwrap();
    }
}

//! Formats the items of the dump, each in one line.

use std::fmt::{self, Display};

use ottla_records::{BatchHeader, LeaderEpoch, Offset, Outcome, TimestampMs, TimestampType};
use ottla_storage::{
    Aborted, Destination, GroupRow, MemberRow, OffsetKey, OffsetRow, ProducerEntry, RouteSummary, SchemaKey,
    SchemaRow, ShareRow, TopicRow, TopicState,
};
use ottla_storage_files::{
    checkpoint::{LogCheckpoint, LogTransactions},
    sealed::Unsorted,
    segment::{Fault, TxnIndex},
    wal::{AppendEntry, Entry},
};
use ottla_storage_state::TransactionPart;

/// A batch, without its position.
pub(super) struct Batch<'a>(pub(super) &'a BatchHeader);

impl Display for Batch<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let header = self.0;
        write!(
            f,
            "base_offset={} last_offset={} count={} leader_epoch={}",
            header.base_offset,
            header.last_offset(),
            header.record_count,
            header.leader_epoch
        )?;
        write!(
            f,
            " producer_id={} producer_epoch={} base_sequence={}",
            header.producer_id, header.producer_epoch, header.base_sequence
        )?;
        let kind = match header.timestamp_type() {
            TimestampType::CreateTime => "create",
            TimestampType::AppendTime => "append",
        };
        write!(f, " timestamps={}..{} {kind}_time", header.base_timestamp, header.max_timestamp)?;
        match header.compression() {
            Ok(codec) => write!(f, " codec={}", format!("{codec:?}").to_lowercase())?,
            Err(_) => write!(f, " codec=unknown")?,
        }
        if header.is_transactional() {
            write!(f, " transactional")?;
        }
        if header.is_control() {
            write!(f, " control")?;
        }
        write!(f, " size={}", header.length)
    }
}

/// The state of a batch: its CRC, and the expected offset if that differs.
pub(super) struct BatchFault(pub(super) Option<Fault>);

impl Display for BatchFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            None => f.write_str("crc=ok"),
            Some(Fault::Crc) => f.write_str("crc=bad"),
            Some(Fault::Offset { expected }) => write!(f, "crc=ok expected_offset={expected}"),
        }
    }
}

/// An entry of a WAL record.
pub(super) struct WalEntry<'a>(pub(super) &'a Entry, pub(super) Option<&'a BatchHeader>);

impl Display for WalEntry<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Entry::LogStart { log, offset } => write!(f, "log_start log={log} offset={offset}"),
            Entry::Append(AppendEntry {
                log, base_offset, count, epoch, position, len, bypassed, ..
            }) => {
                write!(f, "append log={log} position={position}")?;
                if let Some(end) = bypassed {
                    write!(f, " segment={} segment_end={}", end.base, end.len)?;
                }
                match self.1 {
                    Some(header) => write!(f, " {}", Batch(header)),
                    None => {
                        write!(f, " base_offset={base_offset} count={count} leader_epoch={epoch} size={len}")
                    }
                }
            }
        }
    }
}

/// A log in a checkpoint.
pub(super) struct Checkpointed<'a>(pub(super) &'a LogCheckpoint);

impl Display for Checkpointed<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let log = self.0;
        write!(f, "log_start={} flushed_end={}", log.log_start, log.flushed_end)?;
        if let Some(active) = &log.active {
            write!(
                f,
                " active={:020} log_bytes={} index_bytes={} timeindex_bytes={} max_timestamp={}",
                active.base.0, active.len, active.index_len, active.time_index_len, active.max_timestamp
            )?;
        }
        if let Some(Unsorted { end, bytes, first_file, last_file, time }) = log.unsorted {
            write!(
                f,
                " unsorted_end={end} unsorted_bytes={bytes} unsorted_files={first_file}..{last_file} unsorted_time={time}"
            )?;
        }
        f.write_str(" epochs=")?;
        list(f, log.epochs.iter().map(|(epoch, start)| format!("{epoch}@{start}")))?;
        write!(f, " producers={} producers_end={}", log.producers.len(), log.state_end)
    }
}

/// An idempotent producer in a checkpoint.
pub(super) struct Producer<'a>(pub(super) &'a ProducerEntry);

impl Display for Producer<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let producer = self.0;
        write!(
            f,
            "producer_id={} producer_epoch={} last_write={} batches=",
            producer.producer_id, producer.producer_epoch, producer.last_timestamp
        )?;
        let batch = |batch: &ottla_storage::ProducerBatch| {
            format!("{}..{}@{}", batch.first_sequence, batch.last_sequence, batch.base_offset)
        };
        list(f, producer.batches.iter().map(batch))
    }
}

/// A topic in the state database.
pub(super) struct Topic<'a>(pub(super) &'a TopicRow);

impl Display for Topic<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let topic = self.0;
        let state = match topic.state {
            TopicState::Live => "live",
            TopicState::Deleting => "deleting",
        };
        write!(f, "topic name={:?} id={} state={state} logs=", topic.name, topic.id)?;
        list(f, topic.logs.iter().map(ToString::to_string))?;
        topic.settings.iter().try_for_each(|(name, value)| write!(f, " {name}={value:?}"))
    }
}

/// A group in the state database. It has no row if it has only committed offsets.
pub(super) struct Group<'a>(pub(super) &'a str, pub(super) Option<&'a GroupRow>);

impl Display for Group<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "group id={:?} kind=", self.0)?;
        let Some(row) = self.1 else { return f.write_str("none") };
        let kind = row.kind.name();
        let epoch = row.epoch;
        write!(f, "{kind} epoch={epoch} protocol_type={:?} empty_since=", row.protocol_type)?;
        or_none(f, row.empty_since)?;
        write!(f, " state_size={}", row.state.len())
    }
}

/// A member of a group in the state database.
pub(super) struct Member<'a>(pub(super) &'a MemberRow);

impl Display for Member<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let member = self.0;
        write!(f, "member id={:?} instance_id=", member.member_id)?;
        or_none(f, member.instance_id.as_ref().map(|id| format!("{id:?}")))?;
        write!(f, " client_id={:?} client_host={:?}", member.client_id, member.client_host)?;
        write!(f, " state_size={}", member.state.len())
    }
}

/// A committed offset in the state database.
pub(super) struct CommittedOffset<'a>(pub(super) &'a OffsetRow);

impl Display for CommittedOffset<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let row = self.0;
        let OffsetKey { topic, partition } = row.key;
        write!(f, "offset topic={:?} topic_id={topic} partition={partition}", row.topic_name)?;
        write!(f, " offset={} leader_epoch=", row.offset)?;
        or_none(f, (row.leader_epoch != LeaderEpoch::NONE).then_some(row.leader_epoch))?;
        write!(f, " committed_at={} expires_at=", row.committed_at)?;
        or_none(f, row.expires_at)?;
        write!(f, " metadata={:?}", row.metadata)
    }
}

/// The state of a share group in a partition, or the position of a schedule.
pub(super) struct Share<'a>(pub(super) &'a ShareRow);

impl Display for Share<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ShareRow { key, start, finished, state, .. } = self.0;
        let OffsetKey { topic, partition } = key.partition;
        if key.group.is_empty() {
            return write!(f, "schedule topic_id={topic} partition={partition} position={start}");
        }
        write!(f, "share group={:?} topic_id={topic} partition={partition}", key.group)?;
        write!(f, " start={start} finished={finished} state_size={}", state.len())
    }
}

/// The records that wait for a partition.
pub(super) struct Route<'a>(pub(super) &'a RouteSummary);

impl Display for Route<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let RouteSummary { route, records, bytes, first_due } = self.0;
        let kind = match route.destination {
            Destination::DeadLetters { .. } => "dead_letters",
            Destination::WindowPages { .. } => "window_pages",
            _ => "scheduled",
        };
        let route = route.to_row();
        write!(f, "lane topic={:?} partition={} kind={kind}", route.topic, route.partition)?;
        write!(f, " records={records} bytes={bytes} first_due={first_due} source={:?}", route.source)
    }
}

/// A row of the schema registry.
pub(super) struct Registry<'a>(pub(super) &'a SchemaRow);

impl Display for Registry<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let SchemaRow { key, revision, head } = self.0;
        match key {
            SchemaKey::Schema(id) => write!(f, "schema id={id}"),
            SchemaKey::Version(subject, version) => {
                write!(f, "schema_version subject={subject:?} version={version}")
            }
            SchemaKey::Settings(subject) => write!(f, "schema_settings subject={subject:?}"),
        }?;
        match head {
            Some(head) => write!(f, " revision={revision} head={head:?}"),
            None => write!(f, " revision={revision} removed"),
        }
    }
}

/// A transactional id in the state database, or an indented part of its transaction.
pub(super) struct Transaction<'a>(pub(super) TransactionPart<'a>);

impl Display for Transaction<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            TransactionPart::Id(row) => {
                write!(
                    f,
                    "transaction id={:?} producer={} epoch={}",
                    row.id, row.producer.id, row.producer.epoch
                )?;
                if let Some(previous) = row.previous {
                    write!(
                        f,
                        " previous={} previous_epoch={} fenced={}",
                        previous.id, previous.epoch, row.is_previous_fenced
                    )?;
                }
                write!(f, " timeout_ms={} started_at=", row.timeout_ms)?;
                or_none(f, row.started_at)?;
                write!(f, " updated_at={}{}", row.updated_at, outcome(row.outcome))
            }
            TransactionPart::Partition(OffsetKey { topic, partition }) => {
                write!(f, "  added topic_id={topic} partition={partition}")
            }
            TransactionPart::Offset(group, OffsetKey { topic, partition }, offset) => {
                write!(f, "  pending group={group:?} topic_id={topic} partition={partition} offset={offset}")
            }
        }
    }
}

/// The lines for the transactions of a log in a checkpoint.
pub(super) fn log_transactions(all: &LogTransactions) -> impl Iterator<Item = String> {
    let end = (all.end > Offset::ZERO).then(|| format!("transactions end={}", all.end));
    let open = all
        .open
        .iter()
        .map(|it| format!("open producer={} epoch={} first={}", it.producer.id, it.producer.epoch, it.first));
    let indexes = all.indexes.iter().map(|TxnIndex { base, entries, crc, first, last, .. }| {
        format!("txnindex segment={base} entries={entries} crc={crc:08x} first={first} last={last}")
    });
    end.into_iter().chain(open).chain(indexes).chain(all.unindexed.iter().map(aborted))
}

/// An aborted transaction in a log.
pub(super) fn aborted(Aborted { producer_id, first, last, last_stable }: &Aborted) -> String {
    format!("aborted producer={producer_id} first={first} last={last} last_stable={last_stable}")
}

/// The field for an outcome, with a space before it. Empty if there is none.
pub(super) fn outcome(outcome: Option<Outcome>) -> &'static str {
    match outcome {
        Some(Outcome::Commit) => " outcome=commit",
        Some(Outcome::Abort) => " outcome=abort",
        None => "",
    }
}

fn or_none(f: &mut fmt::Formatter<'_>, value: Option<impl Display>) -> fmt::Result {
    match value {
        None => f.write_str("none"),
        Some(value) => value.fmt(f),
    }
}

/// Formats a timestamp in milliseconds since the Unix epoch; -1 means that there is none.
pub(super) fn timestamp(ms: i64) -> String {
    TimestampMs(ms).to_string()
}

fn list(f: &mut fmt::Formatter<'_>, mut items: impl Iterator<Item = String>) -> fmt::Result {
    match items.next() {
        None => f.write_str("none"),
        Some(first) => {
            f.write_str(&first)?;
            items.try_for_each(|item| write!(f, ",{item}"))
        }
    }
}

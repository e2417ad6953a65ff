//! The storage interfaces of the broker.
//!
//! This crate contains the traits ([`Storage`], [`Log`], [`Appender`], [`TopicStore`], [`GroupStore`],
//! [`OffsetStore`], [`TransactionStore`], [`QueueStore`], [`SettingStore`], [`SecurityStore`], [`SchemaStore`]), their types, the rules of [`compaction`], and the abstractions for time, randomness and the disk
//! ([`Clock`], [`Random`], [`Disk`]). The implementation on local disk is in `ottla-storage-local`, the one for a
//! [`Cluster`] in `ottla-storage-cluster`, and the one in memory, for tests, in `ottla-storage-memory`.
//!
//! Architecture invariants: this crate knows no Kafka requests and no Kafka error codes. It does no I/O,
//! except that [`SystemClock`] and [`SystemRandom`] read the clock and the entropy of the machine, and that [`OptionalCall`] tries system calls.
//!
//! Modules:
//! - `storage` and `log` have the main traits. Each store has its own file.
//! - The storages cannot import the engine, so their shared rules are here: `producers` for sequences and duplicates,
//!   `admission` for the batches of transactions, `compaction`, `tombstones`, `erasure`, `built_in`, `gaps`, `mirroring`, `read_ahead`, `log_rules` and `faults`.
//! - `objects` is the trait of a bucket. `key_pages` puts its listings in order, and `bucket_probe` tries it.
//! - `conditions` is the table of the broker's health, and `time` judges the age of data after a jump of the clock.

mod admission;
mod backup;
mod bucket_probe;
mod built_in;
mod capabilities;
mod clock;
pub mod clock_numbers;
mod cluster;
pub mod compaction;
pub mod conditions;
mod copies;
mod damage;
mod deletion_notes;
mod disk;
pub mod erasure;
mod faults;
pub mod gaps;
mod groups;
mod key_pages;
mod log;
mod log_rules;
mod log_transactions;
mod metrics;
pub mod mirroring;
mod objects;
mod offsets;
mod optional_calls;
mod peers;
mod producers;
mod queues;
mod random;
pub mod read_ahead;
mod schemas;
mod security;
mod settings;
mod state_error;
mod storage;
mod tiering;
mod time;
mod tombstones;
mod topics;
mod transactions;

pub use admission::Admission;
pub use backup::{BackupError, BackupStatus};
pub use bucket_probe::{StoreFacts, probe_bucket};
pub use built_in::{ARRIVALS_PER_RETENTION, Arrival, BuiltIn, BuiltInHolds};
pub use capabilities::Capabilities;
pub use clock::{Clock, ManualClock, SystemClock, WallTime};
pub use cluster::{
    Cluster, ClusterCall, ClusterView, Endpoint, Following, Leader, LogProducers, Node, PendingOffsets,
    SHARDS, Shard, Tenure, Versions,
};
pub use compaction::{CleanerPace, Compaction, CompactionScope};
pub use copies::Copies;
pub use damage::{Damage, DamageReport};
pub use deletion_notes::{DeletedBy, DeletionNotes, reader_position};
pub use disk::{Access, BLOCK, Disk, DiskFile, FileKind, IoPermission, SyncError};
pub use faults::{FaultHandler, panic_message};
pub use groups::{
    GroupChange, GroupKind, GroupListing, GroupRow, GroupStore, MemberRow, StoredGroup, changes_after_restore,
};
pub use key_pages::{KeyPage, MoreKeys, first_keys};
pub use log::{
    AppendError, Appended, Appender, BoxFuture, Delivery, DeliveryReceiver, EpochEnd, FileRange, FoundRecord,
    Log, LogBounds, LogSettings, PartialRead, Produced, Read, ReadError, ReadOrigin, ReadPiece, ReadRequest,
    Relaying, Stamp, Ticket, TicketSender, TimeQuery, deletion_notes, log_deletion,
};
pub use log_rules::{Watchers, end_of_epoch};
pub use log_transactions::{Aborted, AbortedSearch, OpenTransaction, OpenTransactions};
pub use metrics::{
    BucketCall, BucketCalls, BucketMetrics, Counter, Histogram, LogMemory, LogTraffic, SortingMetrics,
    StorageMemory, StorageMetrics,
};
pub use objects::{
    BUCKET_TOKEN_KEY, Creation, ObjectError, Objects, Revision, SINGLE_BROKER_TOKEN, bucket_folder,
};
pub use offsets::{
    Expirable, Expired, ExpiringGroups, Expiry, OffsetCursor, OffsetKey, OffsetPage, OffsetRow, OffsetStore,
    OffsetTopic,
};
pub use optional_calls::{OptionalCall, SYS_CACHESTAT};
pub use peers::{PEER_BYTES_MAX, PeerCall, PeerError, PeerService};
pub use producers::{
    PRODUCER_BYTES, PRODUCER_ENTRY_BYTES, ProducerBatch, ProducerEntry, Producers, REMEMBERED_BATCHES,
    Refusals, Sender, Sequenced, UndoProducer, follows, note_lost_batches,
};
pub use queues::{
    Destination, PENDING_RECORDS_MAX, PendingRecord, QueueChange, QueueStore, Route, RouteRow, RouteSummary,
    ShareKey, ShareRow,
};
pub use random::{Random, SeededRandom, SystemRandom};
pub use schemas::{SCHEMA_IDS_SKIPPED, SchemaChange, SchemaKey, SchemaRow, SchemaStore};
pub use security::{
    ADMIN, AccessMark, AclRow, IfMarked, QuotaEntity, QuotaRow, SecurityChange, SecurityRows, SecurityStore,
    UserRow,
};
pub use settings::{
    ADMIN_NOTE, NOTE_SETTING, PERMISSIONS_NOTE, REMOVALS_NOTE, SESSIONS_NOTE, SettingStore, SettingsOwner,
    StoredSettings, is_note, note_owner, settings_from_text, settings_to_text,
};
pub use state_error::StateStoreError;
pub use storage::{DataDir, Storage, StorageError};
pub use tiering::{Tiering, Tiers};
pub use time::{IMPLAUSIBLE_JUMP, STORED_TIME_BYTES, TimeJudge, last_running_time, limit_of_age};
pub use tombstones::TombstoneSearch;
pub use topics::{
    CreateTopicError, NewTopic, ORDER_TOPIC, ORDER_VIEW, ProducerIdBlock, TopicRow, TopicState, TopicStore,
};
pub use transactions::{TransactionChange, TransactionRow, TransactionStore};

//! Divides the shares of MQTT, of a cluster's storage, of the bucket and of the schema registry, and the gateway's budget. Sizes are in bytes.

const MIB: usize = 1 << 20;

/// The limits within MQTT's share. They overlap, so that one use can take what another leaves free.
#[derive(Clone, Copy, Debug)]
pub struct MqttPlan {
    /// For connections, sessions and subscriptions.
    pub clients: usize,
    /// For the subscriptions of one session.
    pub subscriptions: usize,
    pub index_cache: usize,
    pub parked_filters: usize,
    /// For changes that the index has not taken yet.
    pub unindexed: usize,
    /// Queues and unsent messages each get this much, whatever the others use.
    pub guaranteed: usize,
    pub queues: usize,
    /// Queues grow until all uses except messages reach this.
    pub without_messages: usize,
    /// Messages grow until all uses reach this. The rest is for `small_messages`, and for reading the log.
    pub with_messages: usize,
    pub small_messages: usize,
    /// For one read of the log.
    pub page: usize,
    pub packet: usize,
}

impl MqttPlan {
    pub fn of(share: usize) -> Self {
        Self {
            clients: share / 16 * 10,
            subscriptions: share / 2,
            index_cache: share / 32,
            parked_filters: share / 16,
            unindexed: share / 16,
            guaranteed: share / 16,
            queues: share / 4,
            without_messages: share / 16 * 13,
            with_messages: share / 16 * 14,
            small_messages: share / 64,
            page: share / 32,
            packet: share / 8,
        }
    }
}

/// The memory of a cluster's storage. A third each is for unacknowledged batches, for merging, and for reading.
#[derive(Clone, Copy, Debug)]
pub struct ClusterPlan {
    /// For batches until they are acknowledged. No batch is larger.
    pub pending: usize,
    /// The part of it for batches that other brokers have uploaded.
    pub relayed: usize,
    /// For the calls of those brokers that wait.
    pub relayed_calls: usize,
    /// For all waiting calls between brokers, and their replies. They take their memory from the cache.
    pub calls: usize,
    /// An object is uploaded when it has this size.
    pub upload: usize,
    /// For the small batches of one commit, and again for those that wait behind uploads.
    pub inline: usize,
    /// For merging and compaction together.
    pub merging: usize,
    /// The size of a segment, or of another merged object.
    pub merged: usize,
    /// How many merged objects are made at a time.
    pub merges: usize,
    pub compaction: CompactionPlan,
    /// For downloads under way, except those whose memory the cache has set aside.
    pub loading: usize,
    /// For the cache, the index of runs, and the producers.
    pub cache: usize,
    /// At this number of runs, producers wait for merging.
    pub runs: usize,
    /// The number of runs in the tails of all logs that other brokers lead.
    pub followed_runs: usize,
    /// For the table of idempotent producers.
    pub producers: usize,
}

/// The memory of a round of compaction. It leaves at least an eighth of `merging` to the merges.
#[derive(Clone, Copy, Debug)]
pub struct CompactionPlan {
    pub keys: usize,
    /// A new segment ends at this size. The rest of its last chunk goes into the next one.
    pub output: usize,
    /// One download, unless a run is larger.
    pub chunk: usize,
    /// For decompressing an ordinary batch.
    pub codecs: usize,
    /// All but the keys.
    pub buffers: usize,
}

impl ClusterPlan {
    pub fn batch_bytes_max(share: usize) -> usize {
        share / 3
    }

    /// `run_bytes` is the size of a run's entry in the index.
    pub fn of(share: usize, segment_bytes: usize, run_bytes: usize) -> Self {
        let third = Self::batch_bytes_max(share);
        let merged = segment_bytes.min(third);
        let chunk = third / 16;
        let output = merged.min(4 * chunk);
        let codecs = 2 * chunk;
        let buffers = output + 2 * chunk + codecs;
        Self {
            pending: third,
            relayed: third / 4 * 3,
            relayed_calls: third / 2,
            calls: (third / 2).max(MIB),
            upload: (third / 4).min(8 * MIB),
            inline: (third / 16).clamp(64 << 10, 4 * MIB),
            merging: third,
            merged,
            merges: (third / merged).clamp(1, 8),
            compaction: CompactionPlan { keys: 6 * chunk, output, chunk, codecs, buffers },
            loading: third / 4,
            cache: third / 4 * 3,
            runs: third / 4 / run_bytes,
            followed_runs: third / 16 / run_bytes,
            producers: third / 4,
        }
    }

    /// Leaves half of `merging` for the encrypted copies of the merged objects.
    #[must_use]
    pub fn with_encryption(self) -> Self {
        let merged = self.merged.min(self.merging / 2);
        Self { merged, merges: self.merges.min(self.merging / 2 / merged), ..self }
    }
}

/// The memory of a single broker for its copy in a bucket.
#[derive(Clone, Copy, Debug)]
pub struct BucketPlan {
    /// For the objects that are being filled, uploaded or downloaded.
    pub transfers: usize,
    /// For the cache of remote files, and their read-ahead.
    pub cache: usize,
}

impl BucketPlan {
    pub fn of(share: usize) -> Self {
        Self { transfers: share / 8 * 5, cache: share / 8 * 3 }
    }
}

/// The memory of the schema registry.
#[derive(Clone, Copy, Debug)]
pub struct RegistryPlan {
    pub index: usize,
    pub texts: usize,
    pub definitions: usize,
    /// For one list, in addition to the share.
    pub list: usize,
}

impl RegistryPlan {
    pub fn of(share: usize) -> Self {
        Self { index: share / 16 * 13, texts: share / 16, definitions: share / 8, list: share / 2 }
    }
}

/// The gateway's pools. A sixteenth of its budget is left for the program, and for translations on the network thread.
#[derive(Clone, Copy, Debug)]
pub struct GatewayPlan {
    pub connections: usize,
    /// For each of the two pools for requests.
    pub requests: usize,
    pub responses: usize,
    /// The part of `responses` that one fetch asks for.
    pub fetch: usize,
    pub translations: usize,
}

impl GatewayPlan {
    pub fn of(budget: usize) -> Self {
        let [connections, requests, responses, translations] = [6, 1, 2, 5].map(|it| budget / 16 * it);
        Self { connections, requests, responses, fetch: responses / 8, translations }
    }
}

// The answers of the API, as far as the console uses them. Only the type checker reads this file.

type Children = import("preact").ComponentChildren;
/** Why an answer of a cluster has gaps. */
type Gaps = { missing?: { broker: number | null; reason: string }[] };
type List<T> = Gaps & { total: number; items: T[] };

type Broker = {
  version: string;
  cluster_id: string;
  node_id: number;
  /** The flags that select this broker in a command. */
  command_flags: string;
  /** Only in a cluster. */
  brokers?: number | null;
  node_ids?: number[];
  user: string | null;
  topics: number;
  partitions: number;
  durability: string;
  /** Whether another registry decodes messages. */
  schema_registry: boolean;
};
type Setting = {
  name: string;
  value: string | null;
  default: string | null;
  source: string;
  all_brokers?: boolean;
  doc: string;
  dynamic: boolean;
  secret: boolean;
};

type Topic = {
  name: string;
  partitions: number;
  records: number | null;
  bytes: number | null;
  bytes_in_rate: number | null;
  bytes_out_rate: number | null;
  /** In a cluster: this broker's share. */
  led?: { partitions: number; records: number; bytes: number };
  compacted: boolean;
  /** Only for a user who may describe the topic's settings. `null` is no limit. */
  retention?: { ms: number | null; bytes: number | null; paused: boolean };
  /** For an ordered topic: its view. */
  view?: string;
  /** For a view: its ordered topic. */
  view_of?: string;
  groups: (Lag & { id: string })[];
  group_count: number;
} & Lag;
type TopicDetail = Topic & Gaps & { settings: Setting[] };
type Partition = {
  partition: number;
  leader?: number | null;
  start: number | null;
  end: number | null;
  stable: number | null;
  bytes: number | null;
};

/** A key, a value, or the value of a header. */
/** Ranges of UTF-8 bytes in `decoded`, or else in the text. */
type Matches = [number, number][];
type Data = {
  size: number;
  text?: string;
  base64?: string;
  cut?: true;
  decoded?: string;
  schema?: { id?: number; guid?: string; format: string; own?: boolean };
  decode_error?: string;
  decode_warning?: string;
  matches?: Matches;
};
type Message = {
  type: "record";
  partition: number;
  offset: number;
  time: number;
  key: Data | null;
  value: Data | null;
  transaction?: "aborted" | "pending";
  headers: { name: string; matches?: Matches; value: Data | null }[];
};
type Sizes = { min: number; median: number; p99: number; max: number };
type Analysis = {
  records: number;
  bytes: number;
  without_key: number;
  tombstones: number;
  keys: number;
  keys_exact: boolean;
  key_size: Sizes | null;
  value_size: Sizes | null;
  skew: number | null;
  top_keys: { key: string; records: number }[];
  top_keys_exact: boolean;
  partitions: { partition: number; records: number; bytes: number }[];
};
type Progress = {
  records: number;
  bytes: number;
  fraction: number;
  cursor: string | null;
  warning?: string;
  hidden?: number;
  /** Only at the end: the partitions in which a key was sought, or an analysis. */
  partitions?: number[];
  analysis?: Analysis;
};
type SearchLine =
  | Message
  | (Progress & { type: "progress" })
  | (Progress & { type: "end"; reason: "limit" | "complete" | "error"; error?: string });

/** An incomplete lag is a lower bound. `uncommitted` counts the records in partitions without a commit. */
type Lag = { lag: number | null; lag_incomplete?: true; uncommitted?: number };
/** The figures of a restricted group are 0, because the user may not see them. */
type Group = Lag & {
  id: string;
  type: string;
  state: string;
  members: number;
  topics: number;
  restricted?: true;
  internal?: true;
  /** Only for a share group. */
  queue_state?: string | null;
};
type Member = {
  id: string;
  client_id: string;
  host: string;
  instance_id: string | null;
  partitions: { topic: string; partitions: number[] }[];
};
type GroupOffset = {
  topic: string;
  partition: number;
  offset: number | null;
  leader?: number | null;
  end: number | null;
  lag: number | null;
  lag_ms: number | null;
  /** Only for a share group. */
  in_flight?: number | null;
};
type WaitingRecords = {
  topic: string;
  kind: "scheduled" | "dead_letters";
  records: number;
  bytes: number;
  first_due: number;
  obstacle: string | null;
};
type DeadLetter = {
  partition: number;
  offset: number;
  time: number;
  source: { topic: string; partition: number; offset: number };
  deliveries: number | null;
  reason: string | null;
  error?: string | null;
  output?: string | null;
  has_copy: boolean;
  preview: string | null;
  preview_base64?: string;
};
type DeadLetterList = {
  topic: string | null;
  waiting: WaitingRecords | null;
  total: number | null;
  items: DeadLetter[];
  more: boolean;
  next: string | null;
  other_partitions: number;
};
type Resent = { sent: number };
type Discarded = { discarded: number };
/** Workers are members or HTTP workers. */
type QueueState = { id: string; paused: boolean; has_workers: boolean | null; queue_state: string | null };
type Queue = {
  members: number | null;
  dead_letter_topic: string | null;
  dead_letters: number | null;
} & Lag &
  QueueState;
type QueueTopics = { topics: { topic: string; kept_because: string | null }[] };
type OffsetChange = {
  topic: string;
  partition: number;
  old: number | null;
  new: number;
  again?: number;
  skipped?: number;
};

type MemoryUse = { name: string; doc: string; bytes: number; limit: number | null; in_budget: boolean };
type MemoryReport = {
  budget: number;
  resident: number | null;
  unaccounted: number | null;
  uses: MemoryUse[];
  connections: { id: number; peer: string; client_id: string | null; bytes: number }[];
  topics: { name: string; bytes: number }[];
};
type MetricHistory = { step_ms: number; time: number[]; series: Record<string, (number | null)[]> };
type Finding = {
  severity: "error" | "warning" | "note";
  title: string;
  detail: string;
  command: string | null;
  broker?: number;
  about?: { kind: "group" | "queue" | "topic" | "transaction"; name: string } | null;
};
type Connection = {
  id: number;
  peer: string;
  protocol: string;
  listener: string;
  user: string | null;
  client_id: string | null;
  software: string | null;
  version: string | null;
  opened: number;
  requests: number;
  bytes_in_rate: number;
  bytes_out_rate: number;
  bytes_held: number;
};

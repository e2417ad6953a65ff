declare global {
  /** Older libraries of TypeScript lack this symbol. */
  interface SymbolConstructor {
    readonly asyncDispose: unique symbol;
  }
}

export interface Options {
  /** Runs a cluster of this many brokers. */
  brokers?: number;
  /** Turns on the methods for faults. */
  faults?: boolean;
  /** Broker settings, such as `{ "num.partitions": 3 }`. */
  settings?: Record<string, string | number | boolean>;
  /** Further flags of `ottla serve`, such as `["--mqtt"]`. */
  args?: string[];
}

/** The requests to which a rule applies. Without a condition, it applies to all of them until it is removed. */
export interface Conditions {
  /** Kafka's name, such as `Produce`. */
  request?: string;
  topic?: string;
  /** A partition of `topic`. */
  partition?: number;
  /** A client id. */
  client?: string;
  broker?: number;
  /** How many times the rule applies. */
  count?: number;
}

export type Action = { delayMs: number } | { error: string | number } | { drop: "before" | "after" };

export interface Rule {
  /** How many requests it has applied to. */
  hits(): Promise<number>;
  remove(): Promise<void>;
}

/** A running broker or cluster. The methods other than `stop` need `faults: true`. Brokers have the ids 0, 1 and so on. */
export interface Broker {
  /** The value for a client's `bootstrap.servers`. */
  readonly bootstrap: string;
  /** The same addresses as a list, which KafkaJS wants. */
  readonly brokers: string[];
  /** The URL of the console and the HTTP API. It is empty if HTTP is off. */
  readonly http: string;
  /** The address for MQTT clients. It is empty without `--mqtt`. */
  readonly mqtt: string;
  /** Ends the process, which deletes the data. That also happens when this process ends. */
  stop(): Promise<void>;
  [Symbol.asyncDispose](): Promise<void>;
  /** Closes a broker's connections, and refuses new ones. */
  kill(broker?: number): Promise<void>;
  /** Kills a broker, and leaves its partitions without a leader until its restart. */
  killWithoutTakeover(broker?: number): Promise<void>;
  /** Starts a broker again, with its address and its data. */
  restart(broker?: number): Promise<void>;
  /** Keeps a broker's connections open, but answers nothing. */
  freeze(broker?: number): Promise<void>;
  thaw(broker?: number): Promise<void>;
  /** Makes producers get KAFKA_STORAGE_ERROR. */
  fillDisk(): Promise<void>;
  freeDisk(): Promise<void>;
  /** Begins a rebalance of a group. */
  rebalance(group: string): Promise<void>;
  /** Adds a fault for some requests. */
  addRule(rule: Conditions & Action): Promise<Rule>;
}

/** Starts a broker with data of its own, on free ports. */
export function start(options?: Options): Promise<Broker>;

/** The path of the command: the variable OTTLA_BINARY, or else the file that came with this package. */
export function findBinary(): string;

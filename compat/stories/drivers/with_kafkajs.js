// The driver for KafkaJS. ../drivers.py describes the commands and the output.
const { createInterface } = require("node:readline");
const { setTimeout: sleep } = require("node:timers/promises");
const { Kafka, logLevel } = require("kafkajs");
const Runner = require("kafkajs/src/consumer/runner");
const RequestQueue = require("kafkajs/src/network/requestQueue");

// KafkaJS wakes up each millisecond for each connection, even if no request waits. This saves that CPU time, and changes no request.
const { scheduleCheckPendingRequests } = RequestQueue.prototype;
RequestQueue.prototype.scheduleCheckPendingRequests = function () {
  if (this.pending.length > 0) scheduleCheckPendingRequests.call(this);
};

// With several brokers, a fetcher can outlive its consumer. It would then spin, and block all consumers of this process.
const fetchBatches = Runner.prototype.fetch;
Runner.prototype.fetch = function (nodeId) {
  return this.running ? fetchBatches.call(this, nodeId) : Promise.reject(new Error("the consumer has stopped"));
};

const members = new Map();
const emit = (line) => process.stdout.write(`${JSON.stringify(line)}\n`);
const numbers = (text) => text.split(",").map(Number);
const connect = ({ address }) => new Kafka({ brokers: [address], logLevel: logLevel.NOTHING });

async function withAdmin(command, call) {
  const admin = connect(command).admin();
  await admin.connect();
  try {
    return await call(admin);
  } finally {
    await admin.disconnect();
  }
}

class Member {
  #isStopped = false;

  constructor(command) {
    this.command = command;
    this.consumer = connect(command).consumer({
      groupId: command.group,
      sessionTimeout: Number(command.session_ms),
      heartbeatInterval: Number(command.heartbeat_ms),
      metadataMaxAge: Number(command.refresh_ms),
      maxWaitTimeInMs: Number(command.fetch_wait_ms),
      retry: { restartOnFailure: async () => !this.#isStopped },
    });
    this.consumer.on(this.consumer.events.CRASH, ({ payload }) => this.#reportError(payload.error));
    this.started = this.#run();
  }

  async stop() {
    this.#isStopped = true;
    await this.started;
    await this.consumer.disconnect();
  }

  pause({ topic, partitions }) {
    this.consumer.pause([{ topic, partitions: numbers(partitions) }]);
  }

  resume({ topic }) {
    this.consumer.resume([{ topic }]);
  }

  async seek(command) {
    const { topic, to } = command;
    // KafkaJS commits -1, and then resets. That reaches the end only in a group with `latest` that commits.
    const resets = to === "end" && this.command.reset !== "earliest" && this.command.commits === "yes";
    const bounds = resets ? [] : await withAdmin(this.command, (admin) => admin.fetchTopicOffsets(topic));
    for (const partition of numbers(command.partitions)) {
      const offset = resets ? "-1" : bounds.find((it) => it.partition === partition)[to === "end" ? "high" : "low"];
      this.consumer.seek({ topic, partition, offset });
    }
    this.resume(command);
  }

  // The first subscription to a missing topic creates it, but can fail. An application then tries again.
  async #run() {
    const { member, topic, reset, commits } = this.command;
    const eachMessage = async ({ partition, message }) => {
      emit({ member, event: "record", partition, offset: Number(message.offset), value: String(message.value) });
    };
    while (!this.#isStopped) {
      try {
        await this.consumer.connect();
        await this.consumer.subscribe({ topics: [topic], fromBeginning: reset === "earliest" });
        return await this.consumer.run({ autoCommit: commits === "yes", eachMessage });
      } catch (error) {
        this.#reportError(error);
        await sleep(500);
      }
    }
  }

  #reportError(error) {
    emit({ member: this.command.member, event: "note", text: `the client reports: ${error}` });
  }
}

async function ends(admin, { topic, group, partitions }) {
  await admin.fetchOffsets({ groupId: group, topics: [topic] });
  const bounds = await admin.fetchTopicOffsets(topic);
  return numbers(partitions).map((partition) => Number(bounds.find((it) => it.partition === partition).high));
}

async function execute(command) {
  const member = members.get(command.member);
  switch (command.do) {
    case "start":
      members.set(command.member, new Member(command));
      return null;
    case "stop":
      members.delete(command.member);
      return member.stop();
    case "ends":
      return withAdmin(command, (admin) => ends(admin, command));
    case "list":
      await withAdmin(command, (admin) => admin.listTopics());
      return null;
    default:
      return member[command.do](command);
  }
}

const input = createInterface({ input: process.stdin });
input.on("line", (line) => {
  const command = Object.fromEntries(line.split(" ").map((word) => word.split("=")));
  const reply = Number(command.id);
  execute(command).then(
    (value) => emit({ reply, value }),
    (error) => emit({ reply, error: String(error) }),
  );
});
input.on("close", () => process.exit(0));
// KafkaJS leaves promises unhandled after a cut connection. That must not end the other consumers.
process.on("unhandledRejection", (error) => console.error(error));

import org.apache.kafka.clients.consumer.Consumer;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;

import java.util.Collection;
import java.util.HashMap;
import java.util.Map;
import java.util.Queue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentLinkedQueue;

/** A running consumer. Only its own thread may use it, so commands wait in a queue. */
abstract class Member {
    static final long POLL_MILLIS = 500;

    final Command options;
    private final Queue<Task> tasks = new ConcurrentLinkedQueue<>();
    private boolean wasAssigned;

    private record Task(Command command, CompletableFuture<Void> done) {}

    Member(Command options) {
        this.options = options;
    }

    static Member start(Command options) {
        return options.is("client", "Spring")
                ? new SpringMember(options)
                : new PlainMember(options);
    }

    abstract void stop() throws InterruptedException;

    void steer(Command command) {
        Task task = new Task(command, new CompletableFuture<>());
        tasks.add(task);
        task.done().join();
    }

    Map<String, Object> settings() {
        Map<String, Object> settings = new HashMap<>();
        settings.put("bootstrap.servers", options.get("address"));
        settings.put("key.deserializer", StringDeserializer.class);
        settings.put("value.deserializer", StringDeserializer.class);
        settings.put("metadata.max.age.ms", options.get("refresh_ms"));
        if (!options.is("group", "")) {
            settings.put("group.id", options.get("group"));
        }
        if (!options.is("reset", "")) {
            settings.put("auto.offset.reset", options.get("reset"));
        }
        if (options.is("protocol", "consumer")) {
            settings.put("group.protocol", "consumer");
        } else {
            settings.put("session.timeout.ms", options.get("session_ms"));
            settings.put("heartbeat.interval.ms", options.get("heartbeat_ms"));
        }
        return settings;
    }

    void runTasks(Consumer<?, ?> consumer) {
        for (Task task = tasks.poll(); task != null; task = tasks.poll()) {
            try {
                run(consumer, task.command());
                task.done().complete(null);
            } catch (RuntimeException error) {
                task.done().completeExceptionally(error);
            }
        }
    }

    void onAssigned(Consumer<?, ?> consumer, Collection<TopicPartition> assigned) {
        if (!wasAssigned && !assigned.isEmpty() && !options.is("seeks", "")) {
            wasAssigned = true;
            consumer.seekToEnd(options.partitions("seeks"));
            consumer.pause(options.partitions("pauses"));
        }
    }

    void report(ConsumerRecord<String, String> record) {
        emit(
                "record",
                "\"partition\":%d,\"offset\":%d,\"value\":%s"
                        .formatted(
                                record.partition(), record.offset(), Driver.quote(record.value())));
    }

    void reportError(Exception error) {
        emit("note", "\"text\":" + Driver.quote("the client reports: " + error));
    }

    private void emit(String event, String fields) {
        String member = options.get("member");
        IO.println("{\"member\":\"%s\",\"event\":\"%s\",%s}".formatted(member, event, fields));
    }

    private static void run(Consumer<?, ?> consumer, Command command) {
        if (command.is("do", "pause")) {
            consumer.pause(command.partitions("partitions"));
            return;
        }
        if (command.is("to", "end")) {
            consumer.seekToEnd(command.partitions("partitions"));
        } else if (command.is("to", "beginning")) {
            consumer.seekToBeginning(command.partitions("partitions"));
        }
        consumer.resume(consumer.paused());
    }
}

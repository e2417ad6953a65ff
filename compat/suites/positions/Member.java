import org.apache.kafka.clients.consumer.InvalidOffsetException;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;

import java.time.Duration;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Queue;
import java.util.Scanner;
import java.util.Set;
import java.util.concurrent.ConcurrentLinkedQueue;

/** A consumer that uses Kafka's Java client. trial.py describes the arguments and the output. */
public class Member {
    private static final Map<String, String> SETTINGS =
            Map.of(
                    "protocol", "group.protocol",
                    "reset", "auto.offset.reset",
                    "commit", "enable.auto.commit",
                    "create", "allow.auto.create.topics",
                    "refresh", "metadata.max.age.ms");
    private static final Queue<String> COMMANDS = new ConcurrentLinkedQueue<>();
    private static final Set<String> READY = new HashSet<>();

    public static void main(String[] args) {
        Map<String, Object> settings = new HashMap<>();
        settings.put("bootstrap.servers", args[0]);
        settings.put("group.id", args[1]);
        List<String> options = List.of(args).subList(3, args.length);
        for (String option : options) {
            String[] parts = option.split("=");
            if (SETTINGS.containsKey(parts[0])) {
                settings.put(SETTINGS.get(parts[0]), parts[1].equals("no") ? "false" : parts[1]);
            }
        }
        Thread input = new Thread(Member::readCommands);
        input.setDaemon(true);
        input.start();
        var text = new StringDeserializer();
        try (var consumer = new KafkaConsumer<>(settings, text, text)) {
            consume(consumer, List.of(args[2].split(",")), options);
        }
    }

    private static void readCommands() {
        new Scanner(System.in).forEachRemaining(COMMANDS::add);
        COMMANDS.add("stop");
    }

    private static void consume(
            KafkaConsumer<String, String> consumer, List<String> topics, List<String> options) {
        var first = new TopicPartition(topics.get(0), 0);
        if (options.contains("join=no")) {
            consumer.assign(List.of(first));
        } else {
            consumer.subscribe(topics);
        }
        for (String command = null; !"stop".equals(command); command = COMMANDS.poll()) {
            if ("seek".equals(command)) {
                consumer.seek(first, 1_000_000);
                System.out.println("sought");
            }
            poll(consumer);
            if (options.contains("ends=yes")) {
                System.out.println("end " + consumer.endOffsets(List.of(first)).get(first));
            }
        }
    }

    private static void poll(KafkaConsumer<String, String> consumer) {
        try {
            consumer.poll(Duration.ofMillis(200))
                    .forEach(record -> System.out.println("record " + record.key()));
        } catch (InvalidOffsetException error) {
            System.out.println("error " + error);
            consumer.pause(error.partitions());
        }
        // A partition gets this metric after a fetch. position() would send requests of its own.
        for (var metric : consumer.metrics().keySet()) {
            String partition = metric.tags().get("topic") + " " + metric.tags().get("partition");
            if (metric.name().equals("records-lag") && READY.add(partition)) {
                System.out.println("ready " + partition);
            }
        }
    }
}

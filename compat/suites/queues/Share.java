package queues;

import static java.nio.charset.StandardCharsets.UTF_8;

import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.AlterConfigOp;
import org.apache.kafka.clients.admin.ConfigEntry;
import org.apache.kafka.clients.admin.ListShareGroupOffsetsSpec;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;

/**
 * The command `share STEP NAME ARGUMENT…` of the transcripts. NAME is a topic, a group or a member.
 * All commands run in one process, so a member stays until its step `close`.
 */
public class Share {
    private static final Duration PATIENCE = Duration.ofSeconds(30);
    private static final StringDeserializer TEXT = new StringDeserializer();
    private static final Map<String, Member> MEMBERS = new HashMap<>();
    private static String broker;

    public static void main(String[] args) throws Exception {
        broker = args[1];
        String step = args[2];
        String name = args[3];
        List<String> rest = List.of(args).subList(4, args.length);
        Member member = MEMBERS.get(name);
        switch (step) {
            case "queue" -> createQueue(name, rest);
            case "send" -> send(name, rest);
            case "letters" -> printLetters(name, number(rest, 0), number(rest, 1));
            case "list-offset", "alter-offset", "delete-offsets" -> administer(step, name, rest);
            case "join" -> MEMBERS.put(name, new Member(rest.get(0), rest.subList(1, rest.size())));
            case "poll" -> printOffsets(member.poll(PATIENCE));
            case "poll-briefly" -> printOffsets(member.poll(Duration.ofSeconds(1)));
            case "hold" -> Thread.sleep(1000L * number(rest, 0));
            case "answer" -> member.answer(rest);
            case "release-all" -> member.releaseAll(number(rest, 0));
            case "accept-all" -> member.acceptAll(number(rest, 0));
            case "close" -> MEMBERS.remove(name).consumer.close();
            default -> throw new IllegalArgumentException(step);
        }
    }

    private static int number(List<String> words, int index) {
        return Integer.parseInt(words.get(index));
    }

    private static Map<String, Object> settings(List<String> pairs) {
        var settings = new HashMap<String, Object>(Map.of("bootstrap.servers", broker));
        pairs.forEach(pair -> settings.put(pair.split("=")[0], pair.split("=")[1]));
        return settings;
    }

    /** Creates a topic, and configures a group of the same name that starts at its beginning. */
    private static void createQueue(String name, List<String> pairs) throws Exception {
        var changes = new ArrayList<>(List.of(change("share.auto.offset.reset=earliest")));
        pairs.forEach(pair -> changes.add(change(pair)));
        try (var admin = Admin.create(settings(List.of()))) {
            var group = new ConfigResource(ConfigResource.Type.GROUP, name);
            admin.incrementalAlterConfigs(Map.of(group, changes)).all().get();
            var topic = new NewTopic(name, Optional.of(1), Optional.empty());
            admin.createTopics(List.of(topic)).all().get();
        }
    }

    private static AlterConfigOp change(String pair) {
        var entry = new ConfigEntry(pair.split("=")[0], pair.split("=")[1]);
        return new AlterConfigOp(entry, AlterConfigOp.OpType.SET);
    }

    /** Writes one batch to partition 0. A record is VALUE or KEY:VALUE, and has one header. */
    private static void send(String topic, List<String> records) throws Exception {
        var text = new StringSerializer();
        try (var producer = new KafkaProducer<>(settings(List.of("linger.ms=60000")), text, text)) {
            var sent = new ArrayList<Future<?>>();
            for (String word : records) {
                int colon = word.indexOf(':');
                String key = colon < 0 ? null : word.substring(0, colon);
                String value = word.endsWith("null") ? null : word.substring(colon + 1);
                var record = new ProducerRecord<>(topic, 0, key, value);
                record.headers().add("own", "header".getBytes(UTF_8));
                sent.add(producer.send(record));
            }
            producer.flush();
            for (var outcome : sent) {
                outcome.get();
            }
        }
    }

    private static void printLetters(String topic, int partition, int count) {
        var settings = settings(List.of("auto.offset.reset=earliest", "fetch.max.wait.ms=50"));
        try (var consumer = new KafkaConsumer<>(settings, TEXT, TEXT)) {
            consumer.assign(List.of(new TopicPartition(topic, partition)));
            int left = count;
            while (left > 0) {
                var letters = nonEmpty(consumer.poll(PATIENCE));
                // Only Ottla copies the record's own headers.
                letters.forEach(letter -> letter.headers().remove("own"));
                // Only Ottla identifies the job of a letter without a copy.
                letters.forEach(letter ->
                        letter.headers()
                                .remove("__dlq.errors.topic.id")
                                .remove("__dlq.errors.timestamp"));
                letters.forEach(letter -> System.out.println(content(letter)));
                left -= letters.count();
            }
        }
    }

    /** Sends requests that kafka-share-groups prevents with checks of its own. */
    private static void administer(String step, String group, List<String> words) throws Exception {
        String topic = words.get(0);
        try (var admin = Admin.create(settings(List.of()))) {
            if (step.equals("delete-offsets")) {
                admin.deleteShareGroupOffsets(group, Set.of(topic)).all().get();
                return;
            }
            var partition = new TopicPartition(topic, number(words, 1));
            if (step.equals("alter-offset")) {
                long offset = number(words, 2);
                admin.alterShareGroupOffsets(group, Map.of(partition, offset)).all().get();
                return;
            }
            var wanted = new ListShareGroupOffsetsSpec().topicPartitions(List.of(partition));
            System.out.println(admin.listShareGroupOffsets(Map.of(group, wanted)).all().get());
        } catch (ExecutionException refused) {
            System.out.println(refused.getCause().getClass().getSimpleName());
        }
    }

    private static <K, V> ConsumerRecords<K, V> nonEmpty(ConsumerRecords<K, V> records) {
        if (records.isEmpty()) {
            throw new IllegalStateException("no record has arrived");
        }
        return records;
    }

    /** Prints one line, with OFFSET/DELIVERIES for each record. */
    private static void printOffsets(ConsumerRecords<String, String> records) {
        records.forEach(it -> System.out.print(it.offset() + "/" + it.deliveryCount().get() + " "));
        System.out.println(records.isEmpty() ? "nothing" : "");
    }

    private static String content(ConsumerRecord<String, String> record) {
        var line = new StringBuilder(record.key() + ":" + record.value());
        for (var header : record.headers()) {
            line.append(" " + header.key() + "=" + new String(header.value(), UTF_8));
        }
        return line.toString();
    }

    /** A member of a group, which reads the topic of the same name. */
    private static class Member {
        private final KafkaShareConsumer<String, String> consumer;
        private ConsumerRecords<String, String> held;

        Member(String queue, List<String> pairs) {
            var settings = settings(pairs);
            settings.put("group.id", queue);
            settings.put("client.id", "member");
            settings.put("fetch.max.wait.ms", 100);
            settings.putIfAbsent("share.acknowledgement.mode", "explicit");
            consumer = new KafkaShareConsumer<>(settings, TEXT, TEXT);
            consumer.subscribe(List.of(queue));
        }

        ConsumerRecords<String, String> poll(Duration limit) {
            held = consumer.poll(limit);
            return held;
        }

        /** Gives the last poll's records these outcomes in turn. `keep` gives a record none. */
        void answer(List<String> outcomes) {
            int index = 0;
            for (var record : held) {
                String outcome = outcomes.get(index++ % outcomes.size()).toUpperCase(Locale.ROOT);
                if (!outcome.equals("KEEP")) {
                    consumer.acknowledge(record, AcknowledgeType.valueOf(outcome));
                }
            }
            for (var error : consumer.commitSync().values()) {
                error.ifPresent(it -> System.out.println(it.getClass().getSimpleName()));
            }
        }

        /** Releases this many deliveries, and prints a line for each poll. */
        void releaseAll(int count) {
            for (int left = count; left > 0; left -= held.count()) {
                printOffsets(nonEmpty(poll(PATIENCE)));
                answer(List.of("release"));
            }
        }

        /** Accepts this many records, and prints a line for each. */
        void acceptAll(int count) {
            for (int left = count; left > 0; left -= held.count()) {
                for (var record : nonEmpty(poll(PATIENCE))) {
                    System.out.println(record.offset() + " " + content(record));
                }
                answer(List.of("accept"));
            }
        }
    }
}

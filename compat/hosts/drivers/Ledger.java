import org.apache.kafka.clients.consumer.ConsumerGroupMetadata;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.locks.LockSupport;

/**
 * The driver for Java's client. ledger.py describes the variables and the output. With the argument
 * `transactions`, the producers run transactions with offsets, and the group has the protocol of
 * KIP-848. With `share`, it is a share group.
 */
public class Ledger {
    private static final String TOPIC = System.getenv("TOPIC");
    private static final int PARTITIONS = Integer.parseInt(System.getenv("PARTITIONS"));
    private static final long OPEN_NANOS =
            Long.parseLong(System.getenv().getOrDefault("OPEN_SECONDS", "0")) * 1_000_000_000;

    public static void main(String[] arguments) {
        boolean isTransactional = List.of(arguments).contains("transactions");
        for (int index = 0; index < Integer.parseInt(System.getenv("PRODUCERS")); index++) {
            int producer = index;
            new Thread(isTransactional ? () -> transact(producer) : () -> produce(producer))
                    .start();
        }
        if (List.of(arguments).contains("share")) {
            share();
        } else {
            consume(isTransactional ? "consumer" : "classic");
        }
    }

    private static Map<String, Object> settings() {
        return new HashMap<>(Map.of("bootstrap.servers", System.getenv("BOOTSTRAP")));
    }

    private static void produce(int index) {
        var settings = settings();
        if (index % 2 == 1) {
            // The default of Kafka 3: the client never returns to its bootstrap addresses.
            settings.put("metadata.recovery.strategy", "none");
        }
        var producer =
                new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
        for (int number = 0; ; number++) {
            int partition = number % PARTITIONS;
            String value = index + "-" + number;
            String padding = " ".repeat(index == 0 && number % 10 == 0 ? 100_000 : 0);
            producer.send(
                    new ProducerRecord<>(TOPIC, partition, null, value + padding),
                    (stored, error) ->
                            report(error == null ? "written" : "failed", partition, value));
            LockSupport.parkNanos(1_000_000_000 / PARTITIONS);
        }
    }

    /** After any error, a new producer aborts the transaction of its predecessor, and goes on. */
    private static void transact(int index) {
        var settings = settings();
        settings.put("transactional.id", TOPIC + "-" + index);
        for (int first = 0; ; first += PARTITIONS) {
            var producer =
                    new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
            try {
                producer.initTransactions();
                for (; ; first += PARTITIONS) {
                    commit(producer, index, first);
                    reportTransaction("written", index, first);
                    LockSupport.parkNanos(1_000_000_000);
                }
            } catch (KafkaException | IllegalStateException error) {
                error.printStackTrace();
                reportTransaction("failed", index, first);
                producer.close(Duration.ZERO);
            }
        }
    }

    @SuppressWarnings("removal")
    private static void commit(KafkaProducer<String, String> producer, int index, int first) {
        var offsets = Map.of(new TopicPartition(TOPIC, 0), new OffsetAndMetadata(1));
        producer.beginTransaction();
        for (int partition = 0; partition < PARTITIONS; partition++) {
            String value = index + "-" + (first + partition);
            producer.send(new ProducerRecord<>(TOPIC, partition, null, value));
            if (partition == 1) {
                producer.sendOffsetsToTransaction(
                        offsets, new ConsumerGroupMetadata(TOPIC + "-" + index));
            }
            LockSupport.parkNanos(index % 2 * OPEN_NANOS / PARTITIONS);
        }
        producer.commitTransaction();
    }

    private static void reportTransaction(String event, int index, int first) {
        for (int partition = 0; partition < PARTITIONS; partition++) {
            report(event, partition, index + "-" + (first + partition));
        }
    }

    private static void consume(String protocol) {
        var settings = settings();
        settings.putAll(Map.of("group.id", TOPIC, "auto.offset.reset", "earliest"));
        settings.putAll(Map.of("group.protocol", protocol, "isolation.level", "read_committed"));
        var consumer =
                new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
        consumer.subscribe(List.of(TOPIC));
        while (true) {
            reportRead(consumer.poll(Duration.ofSeconds(1)));
        }
    }

    private static void share() {
        var settings = settings();
        settings.put("group.id", TOPIC);
        var consumer =
                new KafkaShareConsumer<>(
                        settings, new StringDeserializer(), new StringDeserializer());
        consumer.subscribe(List.of(TOPIC));
        while (true) {
            reportRead(consumer.poll(Duration.ofSeconds(1)));
        }
    }

    private static void reportRead(ConsumerRecords<String, String> records) {
        records.forEach(record -> report("read", record.partition(), record.value().strip()));
    }

    private static void report(String event, int partition, String value) {
        System.out.println(event + " " + partition + " " + value);
    }
}

import org.apache.kafka.clients.consumer.ConsumerRebalanceListener;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.Callback;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

import java.io.IOException;
import java.time.Duration;
import java.util.Collection;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.concurrent.atomic.AtomicLong;

/**
 * Produces or consumes as fast as possible, with the default settings of Java's client.
 *
 * <p>The arguments are ADDRESS WARM_UP_MS ROUND_MS, and then "produce TOPIC" or "consume TOPIC
 * END_OFFSET". The program prints its totals after the warm-up and after the round. It ends when
 * its standard input is closed, or with code 1 at the first error.
 */
public final class JavaLoad {
    private static final int VALUE_BYTES = 1000;
    private static final AtomicLong RECORDS = new AtomicLong();
    private static final AtomicLong BYTES = new AtomicLong();
    private static volatile boolean done;

    private JavaLoad() {}

    public static void main(String[] args) throws IOException, InterruptedException {
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> fail(error));
        Thread load =
                args[3].equals("produce")
                        ? new Thread(() -> produce(args[0], args[4]))
                        : new Thread(() -> consume(args[0], args[4], Long.parseLong(args[5])));
        load.start();
        while (RECORDS.get() == 0) {
            Thread.sleep(10);
        }
        for (String millis : List.of(args[1], args[2])) {
            Thread.sleep(Long.parseLong(millis));
            System.out.println("progress " + RECORDS.get() + " " + BYTES.get());
        }
        System.in.readAllBytes();
        done = true;
        load.join();
    }

    /** Sends records without a key, and counts those that the broker has acknowledged. */
    private static void produce(String address, String topic) {
        byte[] value = new byte[VALUE_BYTES];
        new Random(1).nextBytes(value);
        Callback count =
                (metadata, error) -> {
                    if (error != null) {
                        fail(error);
                    }
                    RECORDS.incrementAndGet();
                    BYTES.addAndGet(VALUE_BYTES);
                };
        Map<String, Object> settings = Map.of("bootstrap.servers", address);
        var bytes = new ByteArraySerializer();
        try (var producer = new KafkaProducer<>(settings, bytes, bytes)) {
            while (!done) {
                producer.send(new ProducerRecord<>(topic, value), count);
            }
        }
    }

    /** Reads each partition again and again, as the only member of a group. */
    private static void consume(String address, String topic, long endOffset) {
        Map<String, Object> settings = Map.of("bootstrap.servers", address, "group.id", topic);
        var bytes = new ByteArrayDeserializer();
        try (var consumer = new KafkaConsumer<>(settings, bytes, bytes)) {
            long[] next = new long[consumer.partitionsFor(topic).size()];
            consumer.subscribe(List.of(topic), new Seeker(consumer, next));
            while (!done) {
                ConsumerRecords<byte[], byte[]> records = consumer.poll(Duration.ofMillis(100));
                for (TopicPartition partition : records.partitions()) {
                    int index = partition.partition();
                    next[index] = count(records.records(partition), next[index]) % endOffset;
                    if (next[index] == 0) {
                        consumer.seek(partition, 0);
                    }
                }
            }
        }
    }

    /** Counts records, which must begin at this offset. Returns the offset after them. */
    private static long count(List<ConsumerRecord<byte[], byte[]>> records, long first) {
        long next = first;
        long bytes = 0;
        for (ConsumerRecord<byte[], byte[]> record : records) {
            if (record.offset() != next) {
                throw new IllegalStateException("offset " + record.offset() + ", not " + next);
            }
            next++;
            bytes += record.value().length;
        }
        RECORDS.addAndGet(records.size());
        BYTES.addAndGet(bytes);
        return next;
    }

    private static void fail(Throwable error) {
        error.printStackTrace();
        Runtime.getRuntime().halt(1);
    }

    /** Moves to the next unread offsets, because a new group starts at the end by default. */
    private record Seeker(KafkaConsumer<?, ?> consumer, long[] next)
            implements ConsumerRebalanceListener {
        @Override
        public void onPartitionsAssigned(Collection<TopicPartition> partitions) {
            partitions.forEach(partition -> consumer.seek(partition, next[partition.partition()]));
        }

        @Override
        public void onPartitionsRevoked(Collection<TopicPartition> partitions) {}
    }
}

import static java.lang.System.getenv;
import static java.nio.charset.StandardCharsets.US_ASCII;

import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Arrays;
import java.util.Properties;
import java.util.concurrent.locks.LockSupport;

/** The driver for Kafka's Java client. load.py describes its variables and its output. */
public class Load {
    /** The length of the number at the start of each value. */
    private static final int DIGITS = 10;

    private static final String TOPIC = getenv("TOPIC");
    private static final int SIZE = Integer.parseInt(getenv("SIZE"));
    private static final int PARTITIONS = Integer.parseInt(getenv("PARTITIONS"));
    private static final long PAUSE_MS = Long.parseLong(getenv().getOrDefault("PAUSE_MS", "0"));
    private static byte[] pool;

    public static void main(String[] args) throws IOException {
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> fail(error));
        pool = Files.readAllBytes(Path.of(getenv("POOL")));
        if (getenv("ACTION").equals("produce")) {
            long count = Long.parseLong(getenv("COUNT"));
            int producers = Integer.parseInt(getenv("PRODUCERS"));
            for (int i = 0; i < producers; i++) {
                long first = i * count / producers;
                long end = (i + 1) * count / producers;
                new Thread(() -> produce(first, end)).start();
            }
        } else {
            String[] readers = getenv("READERS").split(";");
            for (int i = 0; i < readers.length; i++) startReader(i, readers[i].split(","));
            System.out.println("ready");
        }
    }

    private static void produce(long first, long end) {
        var settings = settings();
        settings.put("compression.type", getenv("CODEC"));
        var bytes = new ByteArraySerializer();
        try (var producer = new KafkaProducer<>(settings, bytes, bytes)) {
            for (long number = first; number < end; number++) {
                int partition = (int) (number % PARTITIONS);
                if (partition == 0) LockSupport.parkNanos(PAUSE_MS * 1_000_000);
                producer.send(
                        new ProducerRecord<>(TOPIC, partition, null, value(number)),
                        (written, error) -> {
                            if (error != null) fail(error);
                        });
            }
        }
    }

    private static void startReader(int reader, String[] assigned) {
        var bytes = new ByteArrayDeserializer();
        var consumer = new KafkaConsumer<>(settings(), bytes, bytes);
        var partitions =
                Arrays.stream(assigned)
                        .map(it -> new TopicPartition(TOPIC, Integer.parseInt(it)))
                        .toList();
        consumer.assign(partitions);
        consumer.seekToBeginning(partitions);
        new Thread(() -> consume(reader, consumer)).start();
    }

    private static void consume(int reader, KafkaConsumer<byte[], byte[]> consumer) {
        while (true) {
            var lines = new StringBuilder();
            for (var record : consumer.poll(Duration.ofSeconds(1))) {
                long number = Long.parseLong(new String(record.value(), 0, DIGITS, US_ASCII));
                if (!Arrays.equals(record.value(), value(number))) {
                    throw new IllegalStateException("record " + number + " is damaged");
                }
                lines.append(reader + " " + record.partition() + " " + number + "\n");
            }
            System.out.print(lines);
        }
    }

    private static Properties settings() {
        var settings = new Properties();
        settings.put("bootstrap.servers", getenv("ADDRESS"));
        if (!getenv("CA").isEmpty()) {
            settings.put("security.protocol", "SSL");
            settings.put("ssl.truststore.type", "PEM");
            settings.put("ssl.truststore.location", getenv("CA"));
        }
        return settings;
    }

    private static byte[] value(long number) {
        String digits = Long.toString(number);
        byte[] value =
                Arrays.copyOf(
                        ("0".repeat(DIGITS - digits.length()) + digits).getBytes(US_ASCII), SIZE);
        int start = (int) (number * SIZE % (pool.length - SIZE));
        System.arraycopy(pool, start, value, DIGITS, SIZE - DIGITS);
        return value;
    }

    private static void fail(Throwable error) {
        error.printStackTrace();
        System.err.println(error);
        Runtime.getRuntime().halt(1);
    }
}

import java.lang.reflect.Method;
import java.time.Duration;
import java.util.Collection;
import java.util.Collections;
import java.util.Properties;
import org.apache.kafka.clients.consumer.ConsumerRebalanceListener;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.TopicPartition;

/**
 * Consume ADDR TOPIC GROUP COUNT [FETCH-BYTES]: reads COUNT records as a member of a group, and what comes within half a second after
 * them, and commits. Prints each record as Produce does.
 */
final class Consume {
    public static void main(String[] args) throws Exception {
        Properties config = new Properties();
        config.put("bootstrap.servers", args[0]);
        config.put("group.id", args[2]);
        config.put("auto.offset.reset", "earliest");
        config.put("key.deserializer", "org.apache.kafka.common.serialization.StringDeserializer");
        config.put("value.deserializer", "org.apache.kafka.common.serialization.StringDeserializer");
        if (args.length > 4) {
            config.put("max.partition.fetch.bytes", args[4]);
        }
        KafkaConsumer<String, String> consumer = new KafkaConsumer<>(config);
        consumer.subscribe(Collections.singletonList(args[1]), new ConsumerRebalanceListener() {
            public void onPartitionsRevoked(Collection<TopicPartition> partitions) {}
            public void onPartitionsAssigned(Collection<TopicPartition> partitions) {
                System.out.println("assigned " + partitions.size());
            }
        });

        int wanted = Integer.parseInt(args[3]);
        int count = 0;
        long end = System.currentTimeMillis() + 60_000;
        for (boolean more = true; more || System.currentTimeMillis() < end; ) {
            for (ConsumerRecord<String, String> record : poll(consumer)) {
                System.out.println(record.partition() + " " + record.offset() + " " + record.key() + " " + record.value()
                    + Later.field(record, "timestamp") + headers(record));
                count++;
            }
            if (more && count >= wanted) {
                more = false;
                end = System.currentTimeMillis() + 500;
            } else if (more && System.currentTimeMillis() > end) {
                System.out.println(count + " records of " + wanted + " came");
                System.exit(1);
            }
        }
        consumer.commitSync();
        consumer.close();
    }

    @SuppressWarnings("unchecked")
    private static ConsumerRecords<String, String> poll(KafkaConsumer<String, String> consumer) throws ReflectiveOperationException {
        Method poll = Later.method(consumer, "poll", Duration.class);
        Object records = poll != null ? poll.invoke(consumer, Duration.ofMillis(100))
            : Later.method(consumer, "poll", long.class).invoke(consumer, 100L);
        return (ConsumerRecords<String, String>) records;
    }

    private static String headers(ConsumerRecord<String, String> record) throws ReflectiveOperationException {
        Method headers = Later.method(record, "headers");
        StringBuilder out = new StringBuilder();
        if (headers != null) {
            for (Object header : (Iterable<?>) headers.invoke(record)) {
                out.append(Later.field(header, "key")).append('=').append(new String((byte[]) Later.method(header, "value").invoke(header)));
            }
        }
        return out.toString();
    }
}

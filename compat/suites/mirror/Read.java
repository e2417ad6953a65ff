import java.lang.reflect.Method;
import java.time.Duration;
import java.util.List;
import java.util.Properties;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;

/** Read ADDR TOPIC ISOLATION: a consumer for gaps.py. It compiles against all releases since 0.9. */
final class Read {
    public static void main(String[] args) throws Exception {
        Properties config = new Properties();
        config.put("bootstrap.servers", args[0]);
        config.put("group.id", args[2]);
        config.put("isolation.level", args[2]);
        config.put("auto.offset.reset", "earliest");
        var consumer = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer());
        var partition = new TopicPartition(args[1], 0);
        consumer.assign(List.of(partition));
        Method poll = Later.method(consumer, "poll", Duration.class);
        while (true) {
            Object records = poll != null ? poll.invoke(consumer, Duration.ofMillis(200))
                : Later.method(consumer, "poll", long.class).invoke(consumer, 200L);
            for (ConsumerRecord<?, ?> record : (ConsumerRecords<?, ?>) records) {
                System.out.println("record " + record.offset() + " " + record.value());
            }
            System.out.println("position " + consumer.position(partition));
        }
    }
}

import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.common.serialization.StringDeserializer;

import java.time.Duration;
import java.util.List;
import java.util.Map;

/** Worker ADDRESS QUEUE: a worker with Java's defaults, whose jobs take a second. */
public class Worker {
    public static void main(String[] args) throws InterruptedException {
        Map<String, Object> settings = Map.of("bootstrap.servers", args[0], "group.id", args[1]);
        var text = new StringDeserializer();
        try (var consumer = new KafkaShareConsumer<>(settings, text, text)) {
            consumer.subscribe(List.of(args[1]));
            while (true) {
                for (var job : consumer.poll(Duration.ofSeconds(1))) {
                    Thread.sleep(1000);
                    System.out.println(job.value());
                }
            }
        }
    }
}

import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.ByteArraySerializer;
import org.apache.kafka.common.serialization.StringSerializer;

import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.concurrent.Semaphore;

/** Arguments: create ADDR TOPIC VIEW, or load ADDR TOPIC PREFIX for history.py. */
final class Ordered {
    private static final int PRODUCERS = 4;
    private static final int PENDING_SENDS = 8;

    public static void main(String[] args) throws Exception {
        Map<String, Object> config = Map.of("bootstrap.servers", args[1]);
        if (args[0].equals("create")) {
            NewTopic topic =
                    new NewTopic(args[2], 3, (short) 1).configs(Map.of("order.view", args[3]));
            try (Admin admin = Admin.create(config)) {
                admin.createTopics(List.of(topic)).all().get();
            }
            return;
        }
        for (int number = 0; number < PRODUCERS; number++) {
            String prefix = args[3] + "." + number;
            new Thread(() -> load(config, args[2], prefix)).start();
        }
    }

    private static void load(Map<String, Object> config, String topic, String prefix) {
        var producer =
                new KafkaProducer<>(config, new StringSerializer(), new ByteArraySerializer());
        Semaphore pending = new Semaphore(PENDING_SENDS);
        Random random = new Random(prefix.hashCode());
        for (int number = 0; ; number++) {
            String key = prefix + "." + number;
            byte[] value = new byte[random.nextInt(random.nextInt(50) == 0 ? 900_000 : 200)];
            random.nextBytes(value);
            pending.acquireUninterruptibly();
            System.out.println("call " + key);
            producer.send(
                    new ProducerRecord<>(topic, key, value),
                    (at, error) -> {
                        System.out.println(
                                error == null
                                        ? "ack " + key + " " + at.partition() + " " + at.offset()
                                        : "error " + key + " " + error);
                        pending.release();
                    });
        }
    }
}

import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.kafka.annotation.BackOff;
import org.springframework.kafka.annotation.DltHandler;
import org.springframework.kafka.annotation.EnableKafkaRetryTopic;
import org.springframework.kafka.annotation.KafkaListener;
import org.springframework.kafka.annotation.RetryableTopic;
import org.springframework.kafka.config.ConcurrentKafkaListenerContainerFactory;
import org.springframework.kafka.config.TopicBuilder;
import org.springframework.kafka.core.DefaultKafkaConsumerFactory;
import org.springframework.kafka.core.DefaultKafkaProducerFactory;
import org.springframework.kafka.core.KafkaAdmin;
import org.springframework.kafka.core.KafkaTemplate;
import org.springframework.kafka.listener.DefaultAfterRollbackProcessor;
import org.springframework.kafka.transaction.KafkaTransactionManager;
import org.springframework.scheduling.concurrent.ThreadPoolTaskScheduler;
import org.springframework.util.backoff.FixedBackOff;

import java.util.List;
import java.util.Map;

/**
 * Three groups read the numbers in the topic "orders". The system property "brokers" has the
 * addresses.
 */
@Configuration
@EnableKafkaRetryTopic
public class Shop {
    private static final Map<String, Object> CLIENT =
            Map.of(
                    "bootstrap.servers", System.getProperty("brokers"),
                    "auto.offset.reset", "earliest",
                    "isolation.level", "read_committed",
                    "key.serializer", StringSerializer.class,
                    "value.serializer", StringSerializer.class,
                    "key.deserializer", StringDeserializer.class,
                    "value.deserializer", StringDeserializer.class);

    public static void main(String[] arguments) {
        new AnnotationConfigApplicationContext(
                Shop.class, Plain.class, Copier.class, Retrying.class);
    }

    static class Plain {
        @KafkaListener(
                id = "plain",
                topics = "orders",
                concurrency = "2",
                properties = "group.protocol=consumer")
        void listen(ConsumerRecord<String, String> order) {
            report("plain", order);
        }
    }

    /**
     * Copies each batch in a transaction. Every third one fails after the broker has its records.
     */
    static class Copier {
        private final KafkaTemplate<String, String> template;
        private int batches;

        Copier(KafkaTemplate<String, String> transactionalTemplate) {
            template = transactionalTemplate;
        }

        @KafkaListener(
                id = "copier",
                topics = "orders",
                batch = "true",
                containerFactory = "transactionalContainers")
        void listen(List<ConsumerRecord<String, String>> orders) throws InterruptedException {
            orders.forEach(it -> template.send("copies", it.partition(), it.key(), it.value()));
            template.flush();
            Thread.sleep(500); // Keeps the transaction open for a kill.
            if (++batches % 3 == 0) {
                throw new IllegalStateException("an intended rollback");
            }
        }
    }

    /** An order that ends in 1 fails once, and one that ends in 2 always fails. */
    static class Retrying {
        @RetryableTopic(
                attempts = "3",
                backOff = @BackOff(delay = 200, multiplier = 2),
                numPartitions = "3",
                kafkaTemplate = "plainTemplate")
        @KafkaListener(id = "retrying", topics = "orders")
        void listen(ConsumerRecord<String, String> order) {
            report("retrying", order);
            boolean isFirstAttempt = order.topic().equals("orders");
            if (order.value().endsWith("2") || (order.value().endsWith("1") && isFirstAttempt)) {
                throw new IllegalStateException("cannot ship " + order.value());
            }
        }

        @DltHandler
        void giveUp(ConsumerRecord<String, String> order) {
            report("dead", order);
        }
    }

    @Bean
    KafkaAdmin admin() {
        return new KafkaAdmin(CLIENT);
    }

    @Bean
    NewTopic copies() {
        return TopicBuilder.name("copies").partitions(3).build();
    }

    @Bean
    ThreadPoolTaskScheduler retryScheduler() {
        return new ThreadPoolTaskScheduler();
    }

    @Bean
    KafkaTemplate<String, String> plainTemplate() {
        return new KafkaTemplate<>(new DefaultKafkaProducerFactory<>(CLIENT));
    }

    @Bean
    KafkaTemplate<String, String> transactionalTemplate() {
        var producers = new DefaultKafkaProducerFactory<String, String>(CLIENT);
        producers.setTransactionIdPrefix("copier-");
        return new KafkaTemplate<>(producers);
    }

    @Bean
    ConcurrentKafkaListenerContainerFactory<String, String> kafkaListenerContainerFactory() {
        return newContainers();
    }

    @Bean
    ConcurrentKafkaListenerContainerFactory<String, String> transactionalContainers() {
        var containers = newContainers();
        var manager = new KafkaTransactionManager<>(transactionalTemplate().getProducerFactory());
        containers.getContainerProperties().setKafkaAwareTransactionManager(manager);
        containers.setAfterRollbackProcessor(
                new DefaultAfterRollbackProcessor<>(
                        new FixedBackOff(0, FixedBackOff.UNLIMITED_ATTEMPTS)));
        return containers;
    }

    private static ConcurrentKafkaListenerContainerFactory<String, String> newContainers() {
        var containers = new ConcurrentKafkaListenerContainerFactory<String, String>();
        containers.setConsumerFactory(new DefaultKafkaConsumerFactory<>(CLIENT));
        return containers;
    }

    private static void report(String listener, ConsumerRecord<String, String> order) {
        System.out.println(
                "delivered(" + listener + " " + order.topic() + " " + order.value() + ")");
    }
}

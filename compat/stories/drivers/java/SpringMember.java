import org.apache.kafka.clients.consumer.Consumer;
import org.apache.kafka.common.TopicPartition;
import org.springframework.kafka.core.DefaultKafkaConsumerFactory;
import org.springframework.kafka.event.ListenerContainerIdleEvent;
import org.springframework.kafka.listener.ConcurrentMessageListenerContainer;
import org.springframework.kafka.listener.ConsumerAwareRebalanceListener;
import org.springframework.kafka.listener.ContainerProperties;
import org.springframework.kafka.listener.MessageListener;

import java.util.Collection;
import java.util.concurrent.CountDownLatch;

/** A listener container of Spring. Its idle events run the commands on the consumer's thread. */
final class SpringMember extends Member implements ConsumerAwareRebalanceListener {
    private final ConcurrentMessageListenerContainer<String, String> container;

    SpringMember(Command options) {
        super(options);
        var properties = new ContainerProperties(options.get("topic"));
        properties.setMessageListener((MessageListener<String, String>) this::report);
        properties.setConsumerRebalanceListener(this);
        properties.setPollTimeout(POLL_MILLIS);
        properties.setIdleEventInterval(POLL_MILLIS);
        var factory = new DefaultKafkaConsumerFactory<String, String>(settings());
        container = new ConcurrentMessageListenerContainer<>(factory, properties);
        container.setApplicationEventPublisher(event -> {
            if (event instanceof ListenerContainerIdleEvent idle) {
                runTasks(idle.getConsumer());
            }
        });
        container.start();
    }

    @Override
    void stop() throws InterruptedException {
        var stopped = new CountDownLatch(1);
        container.stop(stopped::countDown);
        stopped.await();
    }

    @Override
    public void onPartitionsAssigned(Consumer<?, ?> consumer, Collection<TopicPartition> assigned) {
        onAssigned(consumer, assigned);
    }
}

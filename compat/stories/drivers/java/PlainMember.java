import org.apache.kafka.clients.consumer.ConsumerRebalanceListener;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicPartition;

import java.time.Duration;
import java.util.Collection;
import java.util.List;

/** A KafkaConsumer in a loop of polls. */
final class PlainMember extends Member implements ConsumerRebalanceListener {
    private final KafkaConsumer<String, String> consumer;
    private final Thread thread;
    private volatile boolean isRunning = true;

    PlainMember(Command options) {
        super(options);
        var settings = settings();
        settings.put("enable.auto.commit", options.is("commits", "yes"));
        settings.put("auto.commit.interval.ms", options.get("commit_ms"));
        consumer = new KafkaConsumer<>(settings);
        if (options.is("group", "")) {
            consumer.assign(options.partitions("partitions"));
        } else {
            consumer.subscribe(List.of(options.get("topic")), this);
        }
        thread = Thread.ofPlatform().start(this::consume);
    }

    @Override
    void stop() throws InterruptedException {
        isRunning = false;
        thread.join();
    }

    @Override
    public void onPartitionsAssigned(Collection<TopicPartition> assigned) {
        onAssigned(consumer, assigned);
    }

    @Override
    public void onPartitionsRevoked(Collection<TopicPartition> revoked) {}

    private void consume() {
        try (consumer) {
            while (isRunning) {
                poll();
                runTasks(consumer);
            }
        }
    }

    private void poll() {
        try {
            consumer.poll(Duration.ofMillis(POLL_MILLIS)).forEach(this::report);
        } catch (KafkaException error) {
            reportError(error);
        }
    }
}

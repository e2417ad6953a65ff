import java.time.Duration;
import java.util.Collection;
import java.util.List;
import java.util.Map;
import java.util.Scanner;
import java.util.concurrent.Semaphore;
import org.apache.kafka.clients.consumer.ConsumerRebalanceListener;
import org.apache.kafka.clients.consumer.CooperativeStickyAssignor;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.RangeAssignor;
import org.apache.kafka.common.Cluster;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;

/** A group member that uses Kafka's Java client. ../rolling/member.go describes the arguments and the output. */
public class Member {
    private static volatile boolean terminated;

    public static void main(String[] args) {
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> {
            error.printStackTrace();
            Runtime.getRuntime().halt(1);
        });
        Runtime.getRuntime().addShutdownHook(new Thread(() -> {
            terminated = true;
            new Semaphore(0).acquireUninterruptibly(); // main ends the process
        }));
        new Thread(() -> {
            new Scanner(System.in).hasNext(); // returns when the parent ends
            Runtime.getRuntime().halt(1);
        }).start();
        consume(args[0], args[1], args[2], args[3], Integer.parseInt(args[4]));
        Runtime.getRuntime().halt(0);
    }

    private static void consume(String broker, String group, String topic, String mode, int sessionMs) {
        Map<String, Object> settings = Map.of(
            "bootstrap.servers", broker,
            "group.id", group,
            "partition.assignment.strategy", (mode.equals("range") ? Range.class : Cooperative.class).getName(),
            "session.timeout.ms", sessionMs,
            "heartbeat.interval.ms", sessionMs / 12,
            "auto.offset.reset", "earliest",
            "auto.commit.interval.ms", 1000);
        try (var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of(topic), new ConsumerRebalanceListener() {
                @Override
                public void onPartitionsAssigned(Collection<TopicPartition> partitions) {
                    for (var partition : partitions) {
                        System.out.println("a " + System.currentTimeMillis() * 1_000_000 + " " + partition.partition());
                    }
                }

                @Override
                public void onPartitionsRevoked(Collection<TopicPartition> partitions) {
                    // A cooperative member reads on after its automatic commit at the start of a rebalance.
                    try {
                        consumer.commitSync();
                    } catch (KafkaException error) {
                        System.out.println("e Java: commit: " + error.getClass().getSimpleName());
                    }
                }
            });
            while (!terminated) {
                for (var record : consumer.poll(Duration.ofMillis(100))) {
                    System.out.println("r " + record.partition() + " " + record.offset() + " " + record.value());
                }
            }
        }
    }

    /** Kafka's range assignor, which also says that the member leads. */
    public static class Range extends RangeAssignor {
        @Override
        public GroupAssignment assign(Cluster cluster, GroupSubscription members) {
            System.out.println("l");
            return super.assign(cluster, members);
        }
    }

    /** Kafka's cooperative assignor, which also says that the member leads. */
    public static class Cooperative extends CooperativeStickyAssignor {
        @Override
        public GroupAssignment assign(Cluster cluster, GroupSubscription members) {
            System.out.println("l");
            return super.assign(cluster, members);
        }
    }
}

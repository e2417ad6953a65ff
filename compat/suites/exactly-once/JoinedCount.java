import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.KeyValue;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.Topology;
import org.apache.kafka.streams.kstream.JoinWindows;
import org.apache.kafka.streams.kstream.TimeWindows;

import java.time.Duration;
import java.util.List;
import java.util.Properties;
import java.util.concurrent.locks.LockSupport;

/**
 * JoinedCount ADDR GROUP INPUT OUTPUT PROTOCOL INSTANCE: counts words like WordCount. It first
 * splits each line into its two words and joins them again, and it counts in a window.
 */
public class JoinedCount {
    public static void main(String[] args) throws InterruptedException {
        var settings = new Properties();
        settings.put("bootstrap.servers", args[0]);
        settings.put("application.id", args[1]);
        settings.put("group.protocol", args[4]);
        settings.put("state.dir", "state-" + args[5]);
        settings.put("application.server", "localhost:" + args[5]); // Nobody connects to it.
        settings.put("num.stream.threads", 2);
        settings.put("processing.guarantee", "exactly_once_v2");
        settings.put("default.key.serde", Serdes.StringSerde.class);
        settings.put("default.value.serde", Serdes.StringSerde.class);
        settings.put("statestore.cache.max.bytes", 0); // A cache would omit counts.
        settings.put("linger.ms", 5); // Records must reach the broker long before their commit.
        settings.put("commit.interval.ms", 500);
        settings.put("max.poll.records", 50);
        settings.put("max.partition.fetch.bytes", 4096);
        settings.put("fetch.max.wait.ms", 100);
        if (args[4].equals("classic")) { // In a streams group, these are settings of the broker.
            settings.put("session.timeout.ms", 10_000);
            settings.put("num.standby.replicas", 1);
        }
        var streams = new KafkaStreams(topology(args[2], args[3]), settings);
        streams.start();
        while (!streams.state().hasStartedOrFinishedShuttingDown()) {
            Thread.sleep(1000);
            var instances = streams.metadataForAllStreamsClients().stream();
            long standbys = instances.filter(it -> !it.standbyTopicPartitions().isEmpty()).count();
            System.out.println("endpoints with standbys: " + standbys);
        }
        System.exit(1);
    }

    private static Topology topology(String input, String output) {
        var builder = new StreamsBuilder();
        var day = Duration.ofDays(1);
        // The pause makes the input last for all kills.
        var lines =
                builder.<String, String>stream(input)
                        .peek((key, line) -> LockSupport.parkNanos(10_000_000));
        var first = lines.map((key, line) -> KeyValue.pair(line, line.split(" ")[0]));
        var second = lines.map((key, line) -> KeyValue.pair(line, line.split(" ")[1]));
        first.join(second, (a, b) -> List.of(a, b), JoinWindows.ofTimeDifferenceAndGrace(day, day))
                .flatMapValues(words -> words)
                .groupBy((line, word) -> word)
                .windowedBy(TimeWindows.ofSizeAndGrace(day.multipliedBy(100_000), day))
                .count()
                .toStream((window, count) -> window.key())
                .mapValues(count -> count.toString())
                .to(output);
        return builder.build();
    }
}

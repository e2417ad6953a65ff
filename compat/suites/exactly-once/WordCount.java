import java.util.*;
import java.util.concurrent.locks.LockSupport;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.*;

/** WordCount ADDR GROUP INPUT OUTPUT: counts the words in the topic INPUT, and writes each new count to the topic OUTPUT. */
public class WordCount {
    public static void main(String[] args) {
        var settings = new Properties();
        settings.put("bootstrap.servers", args[0]);
        settings.put("application.id", args[1]);
        settings.put("processing.guarantee", "exactly_once_v2");
        settings.put("state.dir", "state");
        settings.put("default.key.serde", Serdes.StringSerde.class);
        settings.put("default.value.serde", Serdes.StringSerde.class);
        settings.put("statestore.cache.max.bytes", 0); // A cache would omit counts.
        settings.put("repartition.purge.interval.ms", 1000);
        settings.put("linger.ms", 5); // Records must reach the broker long before their commit.
        settings.put("commit.interval.ms", 500);
        settings.put("session.timeout.ms", 10_000);
        settings.put("max.poll.records", 100);
        settings.put("max.partition.fetch.bytes", 4096); // Otherwise, counting starts only after most of the input is split.
        settings.put("fetch.max.wait.ms", 20);

        var builder = new StreamsBuilder();
        builder.<String, String>stream(args[2])
            .peek((key, line) -> LockSupport.parkNanos(2_000_000)) // The input must last for all kills.
            .flatMapValues(line -> List.of(line.split(" ")))
            .groupBy((key, word) -> word)
            .count()
            .toStream()
            .mapValues(count -> count.toString())
            .to(args[3]);
        new KafkaStreams(builder.build(), settings).start();
    }
}

import java.util.Properties;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.*;
import org.apache.kafka.streams.kstream.Materialized;

/** Sums ADDR TOPIC: adds the numbers of each key in a table, and writes each sum to TOPIC-output. A sum of zero deletes its key. */
public class Sums {
    public static void main(String[] args) {
        var settings = new Properties();
        settings.put("bootstrap.servers", args[0]);
        settings.put("application.id", args[1]);
        settings.put("group.instance.id", "only"); // A restart need not wait for the end of the session.
        settings.put("processing.guarantee", "exactly_once_v2");
        settings.put("transaction.timeout.ms", 60_000);
        settings.put("state.dir", "state");
        settings.put("default.key.serde", Serdes.StringSerde.class);
        settings.put("default.value.serde", Serdes.StringSerde.class);
        settings.put("statestore.cache.max.bytes", 0);
        settings.put("topic.segment.ms", "200");
        settings.put("topic.min.cleanable.dirty.ratio", "1"); // The check decides when cleaning starts.
        settings.put("topic.delete.retention.ms", "0");

        var builder = new StreamsBuilder();
        builder.<String, String>stream(args[1]).groupByKey().reduce(Sums::add, Materialized.as("sums")).toStream().to(args[1] + "-output");
        new KafkaStreams(builder.build(), settings).start();
    }

    private static String add(String left, String right) {
        long sum = Long.parseLong(left) + Long.parseLong(right);
        return sum == 0 ? null : Long.toString(sum);
    }
}

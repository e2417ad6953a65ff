import org.apache.flink.api.common.eventtime.WatermarkStrategy;
import org.apache.flink.api.common.functions.RichMapFunction;
import org.apache.flink.api.common.serialization.SimpleStringSchema;
import org.apache.flink.api.common.state.ValueStateDescriptor;
import org.apache.flink.api.common.typeinfo.Types;
import org.apache.flink.configuration.Configuration;
import org.apache.flink.connector.base.DeliveryGuarantee;
import org.apache.flink.connector.kafka.sink.KafkaRecordSerializationSchema;
import org.apache.flink.connector.kafka.sink.KafkaSink;
import org.apache.flink.connector.kafka.source.KafkaSource;
import org.apache.flink.core.execution.SavepointFormatType;
import org.apache.flink.streaming.api.environment.StreamExecutionEnvironment;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;

/**
 * Job BROKERS SINK_UID SETTING=VALUE...: copies the topic "in" to "out" exactly once, and appends
 * to each word how often it came before. When the file "stop" appears, it stops with a savepoint.
 */
public class Job {
    public static void main(String[] arguments) throws Exception {
        var settings = new Configuration();
        for (String setting : List.of(arguments).subList(2, arguments.length)) {
            String[] parts = setting.split("=", 2);
            settings.setString(parts[0], parts[1]);
        }
        var flink = StreamExecutionEnvironment.createLocalEnvironment(2, settings);
        flink.fromSource(source(arguments[0]), WatermarkStrategy.noWatermarks(), "in")
                .uid("source")
                .keyBy(word -> word, Types.STRING)
                .map(new Numbering())
                .uid("numbering")
                .sinkTo(sink(arguments[0]))
                .uid(arguments[1]);
        var job = flink.executeAsync();
        while (!Files.deleteIfExists(Path.of("stop"))) {
            Thread.sleep(100);
        }
        String directory = Path.of("savepoints").toUri().toString();
        job.stopWithSavepoint(false, directory, SavepointFormatType.CANONICAL).get();
        System.exit(0);
    }

    private static KafkaSource<String> source(String brokers) {
        return KafkaSource.<String>builder()
                .setBootstrapServers(brokers)
                .setTopics("in")
                .setGroupId("flink")
                .setValueOnlyDeserializer(new SimpleStringSchema())
                .build();
    }

    private static KafkaSink<String> sink(String brokers) {
        var records =
                KafkaRecordSerializationSchema.<String>builder()
                        .setTopic("out")
                        .setValueSerializationSchema(new SimpleStringSchema());
        return KafkaSink.<String>builder()
                .setBootstrapServers(brokers)
                .setRecordSerializer(records.build())
                .setDeliveryGuarantee(DeliveryGuarantee.EXACTLY_ONCE)
                .setTransactionalIdPrefix("flink")
                .setProperty("transaction.timeout.ms", "900000")
                .build();
    }

    private static class Numbering extends RichMapFunction<String, String> {
        @Override
        public String map(String word) throws IOException {
            var last = getRuntimeContext().getState(new ValueStateDescriptor<>("last", Types.INT));
            last.update(last.value() == null ? 0 : last.value() + 1);
            return word + " " + last.value();
        }
    }
}

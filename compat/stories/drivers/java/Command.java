import org.apache.kafka.common.TopicPartition;

import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.stream.Collectors;

/** One line of the driver's input. */
record Command(Map<String, String> words) {
    static Command parse(String line) {
        return new Command(
                Arrays.stream(line.split(" "))
                        .map(word -> word.split("=", 2))
                        .collect(Collectors.toMap(pair -> pair[0], pair -> pair[1])));
    }

    String get(String name) {
        return words.get(name);
    }

    boolean is(String name, String value) {
        return value.equals(get(name));
    }

    List<TopicPartition> partitions(String name) {
        return Arrays.stream(get(name).split(","))
                .filter(number -> !number.isEmpty())
                .map(number -> new TopicPartition(get("topic"), Integer.parseInt(number)))
                .toList();
    }
}

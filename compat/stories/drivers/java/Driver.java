import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.OffsetSpec;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.common.TopicPartition;

import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ExecutionException;
import java.util.stream.Collectors;

/** The driver for Kafka's Java client and Spring. ../../drivers.py describes the commands. */
public class Driver {
    private static final Map<String, Member> MEMBERS = new ConcurrentHashMap<>();

    static void main() {
        for (String line = IO.readln(); line != null; line = IO.readln()) {
            Command command = Command.parse(line);
            Thread.ofPlatform().start(() -> answer(command));
        }
        Runtime.getRuntime().halt(0);
    }

    /** A JSON string. It has spaces in place of the characters that would need an escape. */
    static String quote(Object text) {
        return '"' + text.toString().replaceAll("[\"\\\\\\p{Cntrl}]", " ") + '"';
    }

    private static void answer(Command command) {
        String outcome;
        try {
            outcome = "\"value\":" + execute(command);
        } catch (Exception error) {
            outcome = "\"error\":" + quote(error);
        }
        IO.println("{\"reply\":%s,%s}".formatted(command.get("id"), outcome));
    }

    private static List<Long> execute(Command command)
            throws ExecutionException, InterruptedException {
        String name = command.get("member");
        switch (command.get("do")) {
            case "start" -> MEMBERS.put(name, Member.start(command));
            case "stop" -> MEMBERS.remove(name).stop();
            case "pause", "resume", "seek" -> MEMBERS.get(name).steer(command);
            default -> {
                try (Admin admin =
                        Admin.create(Map.of("bootstrap.servers", command.get("address")))) {
                    return administer(admin, command);
                }
            }
        }
        return null;
    }

    /** A lag check and a reset send the requests of kafka-consumer-groups. */
    private static List<Long> administer(Admin admin, Command command)
            throws ExecutionException, InterruptedException {
        if (command.is("do", "list")) {
            admin.listTopics().names().get();
            return null;
        }
        String group = command.get("group");
        admin.listConsumerGroupOffsets(group).all().get();
        List<TopicPartition> partitions = command.partitions("partitions");
        var bound = command.is("to", "beginning") ? OffsetSpec.earliest() : OffsetSpec.latest();
        var question = partitions.stream().collect(Collectors.toMap(it -> it, _ -> bound));
        var listed = admin.listOffsets(question).all().get();
        List<Long> offsets = new ArrayList<>();
        Map<TopicPartition, OffsetAndMetadata> commits = new HashMap<>();
        for (TopicPartition partition : partitions) {
            offsets.add(listed.get(partition).offset());
            commits.put(partition, new OffsetAndMetadata(offsets.getLast()));
        }
        if (command.is("do", "reset")) {
            admin.alterConsumerGroupOffsets(group, commits).all().get();
        }
        return offsets;
    }
}

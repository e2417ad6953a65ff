import java.util.*;
import java.util.concurrent.ExecutionException;
import java.util.stream.Collectors;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.clients.consumer.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.*;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.serialization.*;

/**
 * The requests that kafbat UI and AKHQ send for their pages, with what these read from the answers.
 * Prints a line `PASS|FAIL SECONDS NAME` for each.
 */
@SuppressWarnings("deprecation")
public class Requests {
    interface Call { Object run() throws Exception; }

    static final String TOPIC = "compat-console", GROUP = "compat-console";
    static final TopicPartition FIRST = new TopicPartition(TOPIC, 0), SECOND = new TopicPartition(TOPIC, 1);
    static final ConfigResource TOPIC_SETTINGS = new ConfigResource(ConfigResource.Type.TOPIC, TOPIC);

    static Admin admin;
    static Node node;
    static List<Integer> ids;
    /** Of a topic with the default of one replica. An Ottla cluster shows up to three. */
    static int replicas;
    static ConfigResource brokerSettings;

    public static void main(String[] args) throws Exception {
        String broker = args[0];
        admin = Admin.create(Map.of("bootstrap.servers", broker));
        node = admin.describeCluster().controller().get();
        ids = admin.describeCluster().nodes().get().stream().map(Node::id).collect(Collectors.toList());
        replicas = Math.min(ids.size(), 3);
        brokerSettings = new ConfigResource(ConfigResource.Type.BROKER, node.idString());
        clean();
        topics(broker);
        brokers();
        settings();
        groups(broker);
        changes();
        clean();
        admin.close();
    }

    static void check(String name, Object expected, Call call) {
        long start = System.nanoTime();
        Object got;
        try {
            got = call.run();
        } catch (Exception e) {
            got = (e instanceof ExecutionException ? e.getCause() : e).getClass().getSimpleName();
        }
        boolean same = String.valueOf(expected).equals(String.valueOf(got));
        System.out.printf(Locale.ROOT, "%s %.2f %s%s%n", same ? "PASS" : "FAIL", (System.nanoTime() - start) / 1e9, name,
            same ? "" : ", but it is " + got + ", not " + expected);
    }

    /** A check that ends without a value or an error. */
    static void done(String name, Call call) { check(name, null, call); }

    static void clean() throws Exception {
        try { admin.deleteTopics(List.of(TOPIC)).all().get(); } catch (ExecutionException absent) { }
        try { admin.deleteConsumerGroups(List.of(GROUP)).all().get(); } catch (ExecutionException absent) { }
        while (admin.listTopics().names().get().contains(TOPIC)) Thread.sleep(100);
    }

    static void topics(String broker) throws Exception {
        check("create a topic: partitions, replicas and settings", "2 " + replicas + " -1", () -> {
            var topic = new NewTopic(TOPIC, Optional.of(2), Optional.empty()).configs(Map.of("retention.ms", "-1"));
            var created = admin.createTopics(List.of(topic));
            return created.numPartitions(TOPIC).get() + " " + created.replicationFactor(TOPIC).get() + " "
                + created.config(TOPIC).get().get("retention.ms").value();
        });
        while (!admin.listTopics().names().get().contains(TOPIC)) Thread.sleep(100);
        try (var producer = new KafkaProducer<>(Map.of("bootstrap.servers", broker), new StringSerializer(), new StringSerializer())) {
            for (int i = 0; i < 10; i++) producer.send(new ProducerRecord<>(TOPIC, 0, 1000000000000L + i, "key", "value")).get();
        }
        check("leader and replicas of a partition", "true " + replicas + " " + replicas, () -> {
            var partition = describe(SECOND);
            return ids.contains(partition.leader().id()) + " " + partition.replicas().size() + " " + partition.isr().size();
        });
        check("offsets of a topic", "0 10", () -> admin.listOffsets(Map.of(FIRST, OffsetSpec.earliest())).partitionResult(FIRST).get().offset()
            + " " + admin.listOffsets(Map.of(FIRST, OffsetSpec.latest())).partitionResult(FIRST).get().offset());
        check("producers of a topic", "9 0 []", () -> {
            var producers = admin.describeProducers(List.of(FIRST, SECOND)).all().get();
            var producer = producers.get(FIRST).activeProducers().get(0);
            return producer.lastSequence() + " " + producer.producerEpoch() + " " + producers.get(SECOND).activeProducers();
        });
    }

    static TopicPartitionInfo describe(TopicPartition partition) throws Exception {
        return admin.describeTopics(List.of(TOPIC)).allTopicNames().get().get(TOPIC).partitions().get(partition.partition());
    }

    static LogDirDescription directory(TopicPartition partition) throws Exception {
        int leader = describe(partition).leader().id();
        return admin.describeLogDirs(List.of(leader)).allDescriptions().get().get(leader).values().iterator().next();
    }

    static void brokers() {
        check("permissions for the cluster", true, () -> admin.describeCluster(new DescribeClusterOptions().includeAuthorizedOperations(true))
            .authorizedOperations().get().containsAll(Set.of(org.apache.kafka.common.acl.AclOperation.ALTER, org.apache.kafka.common.acl.AclOperation.CREATE)));
        check("Kafka's version, as a feature", 33, () -> (int) admin.describeFeatures().featureMetadata().get().finalizedFeatures().get("metadata.version").maxVersionLevel());
        check("whether topics can be deleted", true, () -> Boolean.valueOf(setting(brokerSettings, "delete.topic.enable").value()));
        check("quorum: leader, voters and observers", node.id() + " 1 0", () -> {
            var quorum = admin.describeMetadataQuorum().quorumInfo().get();
            return quorum.leaderId() + " " + quorum.voters().size() + " " + quorum.observers().size();
        });
        boolean hasDisk = ids.size() == 1;  // The bucket of a cluster has no size.
        check("log directories: space, and size of partitions", hasDisk + " " + hasDisk + " true 0", () -> {
            var directory = directory(FIRST);
            return (directory.totalBytes().orElse(0) > 0) + " " + (directory.usableBytes().orElse(0) > 0) + " "
                + (directory.replicaInfos().get(FIRST).size() > 0) + " " + directory(SECOND).replicaInfos().get(SECOND).size();
        });
        check("move a partition to another directory", "LogDirNotFoundException",
            () -> admin.alterReplicaLogDirs(Map.of(new TopicPartitionReplica(TOPIC, 0, node.id()), "/no/such")).all().get());
    }

    static ConfigEntry setting(ConfigResource resource, String name) throws Exception {
        var options = new DescribeConfigsOptions().includeSynonyms(true).includeDocumentation(true);
        return admin.describeConfigs(List.of(resource), options).all().get().get(resource).get(name);
    }

    /** The settings that clients gave, after the broker has applied a change. */
    static Object given(ConfigResource resource) throws Exception {
        Thread.sleep(300);
        return admin.describeConfigs(List.of(resource)).all().get().get(resource).entries().stream()
            .filter(entry -> Set.of("DYNAMIC_TOPIC_CONFIG", "DYNAMIC_BROKER_CONFIG").contains(entry.source().name()))
            .map(entry -> entry.name() + "=" + entry.value()).sorted().collect(Collectors.toList());
    }

    static void settings() {
        check("settings of a topic, with documentation", "LONG true", () -> {
            var retention = setting(TOPIC_SETTINGS, "retention.ms");
            return retention.type() + " " + (retention.documentation().length() > 20);
        });
        check("settings that can change and others", "false true",
            () -> setting(brokerSettings, "message.max.bytes").isReadOnly() + " " + setting(brokerSettings, "node.id").isReadOnly());
        for (var resource : List.of(TOPIC_SETTINGS, brokerSettings)) {
            String whose = resource == brokerSettings ? "the broker" : "a topic";
            String size = resource == brokerSettings ? "message.max.bytes" : "max.message.bytes";
            String retention = resource == brokerSettings ? "log.retention.bytes" : "retention.bytes";
            check("change one setting of " + whose, true, () -> {
                var set = new AlterConfigOp(new ConfigEntry(size, "2000000"), AlterConfigOp.OpType.SET);
                admin.incrementalAlterConfigs(Map.of(resource, List.of(set))).all().get();
                return given(resource).toString().contains(size + "=2000000");
            });
            check("replace all settings of " + whose, List.of(retention + "=123456789"), () -> {
                admin.alterConfigs(Map.of(resource, new Config(List.of(new ConfigEntry(retention, "123456789"))))).all().get();
                return given(resource);
            });
            check("reset all settings of " + whose, List.of(), () -> {
                admin.alterConfigs(Map.of(resource, new Config(List.of()))).all().get();
                return given(resource);
            });
        }
    }

    static void groups(String broker) {
        try (var consumer = new KafkaConsumer<>(Map.of("bootstrap.servers", broker, "group.id", GROUP), new StringDeserializer(), new StringDeserializer())) {
            check("offsets by time, also of an empty partition", "0 null", () -> {
                var found = consumer.offsetsForTimes(Map.of(FIRST, 0L, SECOND, 0L));
                return found.get(FIRST).offset() + " " + found.get(SECOND);
            });
            done("set offsets with a consumer that did not join", () -> { consumer.commitSync(Map.of(FIRST, new OffsetAndMetadata(3))); return null; });
        }
        check("list groups", 1L, () -> admin.listConsumerGroups().all().get().stream().filter(group -> group.groupId().equals(GROUP)).count());
        check("describe a group", "Empty 0 true", () -> {
            var group = admin.describeConsumerGroups(List.of(GROUP)).all().get().get(GROUP);
            return group.state() + " " + group.members().size() + " " + ids.contains(group.coordinator().id());
        });
        done("set offsets", () -> admin.alterConsumerGroupOffsets(GROUP, Map.of(SECOND, new OffsetAndMetadata(0))).all().get());
        check("offsets of a group", "3 0", () -> {
            var offsets = admin.listConsumerGroupOffsets(GROUP).partitionsToOffsetAndMetadata().get();
            return offsets.get(FIRST).offset() + " " + offsets.get(SECOND).offset();
        });
        done("delete offsets", () -> admin.deleteConsumerGroupOffsets(GROUP, Set.of(SECOND)).all().get());
        done("delete a group", () -> admin.deleteConsumerGroups(List.of(GROUP)).all().get());
    }

    static void changes() {
        done("reassign a partition", () -> {
            var same = describe(FIRST).replicas().stream().map(Node::id).collect(Collectors.toList());
            return admin.alterPartitionReassignments(Map.of(FIRST, Optional.of(new NewPartitionReassignment(same)))).all().get();
        });
        done("add partitions", () -> admin.createPartitions(Map.of(TOPIC, NewPartitions.increaseTo(3))).all().get());
        check("delete records", 5L, () -> admin.deleteRecords(Map.of(FIRST, RecordsToDelete.beforeOffset(5))).lowWatermarks().get(FIRST).get().lowWatermark());
        done("delete a topic", () -> admin.deleteTopics(List.of(TOPIC)).all().get());
    }
}

import java.io.*;
import java.lang.reflect.*;
import java.nio.charset.StandardCharsets;
import java.util.*;
import java.util.concurrent.*;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.clients.consumer.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.*;

/**
 * Runs Kafka's command-line programs in one process, because starting Java takes longer than most of them.
 *
 * Each line of standard input is a command: a class and its arguments, or a name in {@link #prepare} and its arguments,
 * separated by tabs. The answer is the exit code, the size of the output, and the output.
 */
public class Programs {
    /** Ends a program. Some programs catch it, print it and exit again. So only the first exit counts. */
    private static class Ended extends Error { }

    private static String broker;
    private static final ByteArrayOutputStream printed = new ByteArrayOutputStream();
    private static final PrintStream printer = new PrintStream(printed, true, StandardCharsets.UTF_8);
    private static byte[] output;
    private static int code;
    private static final Map<String, List<Member>> members = new HashMap<>();
    private static final Map<String, Producer<String, String>> transactions = new HashMap<>();

    public static void main(String[] args) throws Exception {
        broker = args[0];
        var answers = new DataOutputStream(new BufferedOutputStream(System.out));
        System.setOut(printer);
        if (!Boolean.getBoolean("separate.errors")) System.setErr(printer);
        catchExits();
        var lines = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line; (line = lines.readLine()) != null; ) {
            printed.reset();
            output = null;
            end(run(line.split("\t", -1)));
            answers.writeInt(code);
            answers.writeInt(output.length);
            answers.write(output);
            answers.flush();
        }
        Runtime.getRuntime().halt(0);
    }

    /** Lets an exit end only the program. It uses reflection, because Kafka 4.4 has moved the class Exit. */
    private static void catchExits() throws ReflectiveOperationException {
        Class<?> exit;
        try { exit = Class.forName("org.apache.kafka.common.utils.internals.Exit"); }
        catch (ClassNotFoundException older) { exit = Class.forName("org.apache.kafka.common.utils.Exit"); }
        Class<?> procedure = Class.forName(exit.getName() + "$Procedure");
        Object ending = Proxy.newProxyInstance(exit.getClassLoader(), new Class<?>[] {procedure},
            (proxy, method, arguments) -> { end((int) arguments[0]); throw new Ended(); });
        for (String setter : List.of("setExitProcedure", "setHaltProcedure")) exit.getMethod(setter, procedure).invoke(null, ending);
    }

    private static void end(int status) {
        if (output != null) return;
        code = status;
        output = printed.toByteArray();
    }

    private static int run(String[] words) {
        try {
            String[] arguments = Arrays.copyOfRange(words, 1, words.length);
            if (words[0].indexOf('.') < 0) prepare(words[0], arguments);
            else Class.forName(words[0]).getMethod("main", String[].class).invoke(null, (Object) arguments);
            return 0;
        } catch (Throwable thrown) {
            thrown.printStackTrace();
            return 1;
        }
    }

    /** Creates what the programs need, such as records and members of groups. */
    private static void prepare(String command, String[] words) throws Exception {
        switch (command) {
            case "produce" -> produce(words[0], Integer.parseInt(words[1]), Long.parseLong(words[2]), Integer.parseInt(words[3]));
            case "input" -> System.setIn(new FileInputStream(words[0]));
            case "clean" -> clean();
            case "describe-by-id" -> describeById(words[0]);
            case "join" -> join(words[0], words[1], words[2], words.length > 3 ? words[3] : null);
            case "leave" -> { for (Member member : members.remove(words[0])) member.close(); }
            case "remove-members" -> removeMembers(words[0], Arrays.asList(words).subList(1, words.length));
            case "begin" -> begin(words[0], words[1], Integer.parseInt(words[2]));
            case "commit" -> finish(words[0], Producer::commitTransaction);
            case "abort" -> finish(words[0], Producer::abortTransaction);
            case "read-committed" -> readCommitted(new TopicPartition(words[0], Integer.parseInt(words[1])));
            case "list-by-state" -> listByState(TransactionState.parse(words[0]));
            case "list-by-producer-of" -> listByProducerOf(words[0]);
            default -> throw new IllegalArgumentException(command);
        }
    }

    /** Deletes the topics and groups of this suite. */
    private static void clean() throws Exception {
        try (var admin = Admin.create(Map.of("bootstrap.servers", broker))) {
            var topics = admin.listTopics().names().get().stream().filter(Programs::isOurs).toList();
            var groups = admin.listGroups().all().get().stream().map(GroupListing::groupId).filter(Programs::isOurs).toList();
            // Apache Kafka may fail to delete a share group just after its topic.
            admin.deleteConsumerGroups(groups).all().get();
            admin.deleteTopics(topics).all().get();
        }
    }

    private static boolean isOurs(String name) { return name.startsWith("compat") || name.startsWith("dlq.compat"); }

    /** Looks up the id of a topic, and describes the topic by this id. */
    private static void describeById(String topic) throws Exception {
        try (var admin = Admin.create(Map.of("bootstrap.servers", broker))) {
            var id = admin.describeTopics(List.of(topic)).allTopicNames().get().get(topic).topicId();
            org.apache.kafka.tools.TopicCommand.main("--bootstrap-server", broker, "--describe", "--topic-id", id.toString());
        }
    }

    /** Writes records to a partition, with timestamps that are a second apart. */
    private static void produce(String topic, int partition, long firstTime, int count) throws Exception {
        var settings = Map.<String, Object>of("bootstrap.servers", broker);
        try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
            var sent = new ArrayList<Future<RecordMetadata>>();
            for (int i = 0; i < count; i++) {
                sent.add(producer.send(new ProducerRecord<>(topic, partition, firstTime + i * 1000L, null, "record " + i)));
            }
            for (var it : sent) it.get();
        }
    }

    /** Begins a transaction with two records, whose value is the transactional id. */
    private static void begin(String id, String topic, int partition) throws Exception {
        var settings = Map.<String, Object>of("bootstrap.servers", broker, "transactional.id", id, "transaction.timeout.ms", 600_000);
        var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
        transactions.put(id, producer);
        producer.initTransactions();
        producer.beginTransaction();
        for (int i = 0; i < 2; i++) producer.send(new ProducerRecord<>(topic, partition, null, id)).get();
    }

    /** Ends a transaction, and closes its producer. */
    private static void finish(String id, java.util.function.Consumer<Producer<String, String>> how) {
        try (var producer = transactions.remove(id)) { how.accept(producer); }
    }

    /** Prints the last stable offset of a partition, and the committed records before it. */
    private static void readCommitted(TopicPartition partition) throws Exception {
        var settings = Map.<String, Object>of("bootstrap.servers", broker, "isolation.level", "read_committed",
            "auto.offset.reset", "earliest", "fetch.max.wait.ms", 10);
        try (var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            consumer.assign(List.of(partition));
            long stable = consumer.endOffsets(List.of(partition)).get(partition);
            System.out.println("last stable offset " + stable);
            for (int polls = 0; consumer.position(partition) < stable; polls++) {
                if (polls == 300) throw new TimeoutException("the consumer stalled");
                for (var it : consumer.poll(java.time.Duration.ofMillis(100))) System.out.println(it.offset() + " " + it.value());
            }
        }
    }

    /** Lists the transactions in a state. No program does this. */
    private static void listByState(TransactionState state) throws Exception {
        list(new ListTransactionsOptions().filterStates(List.of(state)));
    }

    /** Looks up the producer id of a transactional id, and lists the transactions with this producer id. */
    private static void listByProducerOf(String id) throws Exception {
        try (var admin = Admin.create(Map.of("bootstrap.servers", broker))) {
            long producer = admin.describeTransactions(List.of(id)).description(id).get().producerId();
            list(new ListTransactionsOptions().filterProducerIds(List.of(producer)));
        }
    }

    private static void list(ListTransactionsOptions filters) throws Exception {
        try (var admin = Admin.create(Map.of("bootstrap.servers", broker))) {
            for (var it : admin.listTransactions(filters).all().get()) System.out.println(it.transactionalId() + " " + it.state());
        }
    }

    private static void join(String group, String topic, String protocol, String instance) throws Exception {
        members.computeIfAbsent(group, name -> new ArrayList<>()).add(new Member(group, topic, protocol, instance));
    }

    /** Removes members with these instance ids from a group, or all members. No program does this. */
    private static void removeMembers(String group, List<String> instances) throws Exception {
        var options = instances.isEmpty() ? new RemoveMembersFromConsumerGroupOptions()
            : new RemoveMembersFromConsumerGroupOptions(instances.stream().map(MemberToRemove::new).toList());
        try (var admin = Admin.create(Map.of("bootstrap.servers", broker))) {
            admin.removeMembersFromConsumerGroup(group, options).all().get();
        }
    }

    /** A consumer that stays in its group. */
    private static class Member implements Runnable, Closeable {
        private final KafkaConsumer<String, String> consumer;
        private final CountDownLatch assigned = new CountDownLatch(1);
        private final Thread thread = new Thread(this);
        private volatile boolean leaves;

        Member(String group, String topic, String protocol, String instance) throws Exception {
            var settings = new HashMap<String, Object>(Map.of("bootstrap.servers", broker, "group.id", group, "group.protocol", protocol,
                "client.id", "member", "auto.offset.reset", "earliest", "enable.auto.commit", "false"));
            if (instance != null) settings.put("group.instance.id", instance);
            consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
            consumer.subscribe(List.of(topic), new ConsumerRebalanceListener() {
                public void onPartitionsAssigned(Collection<TopicPartition> partitions) { assigned.countDown(); }
                public void onPartitionsRevoked(Collection<TopicPartition> partitions) { }
            });
            thread.setDaemon(true);
            thread.start();
            if (!assigned.await(30, TimeUnit.SECONDS)) throw new TimeoutException("the member got no partitions");
        }

        public void run() {
            while (!leaves) consumer.poll(java.time.Duration.ofMillis(100));
            consumer.close();
        }

        public void close() throws IOException {
            leaves = true;
            try { thread.join(30_000); } catch (InterruptedException stopped) { throw new InterruptedIOException(); }
        }
    }
}

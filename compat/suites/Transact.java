import java.io.*;
import java.util.*;
import java.util.concurrent.Future;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * Transact ADDR TOPIC SIZE: sends the lines of its input to partition 0, in transactions of SIZE records. Prints PARTITION OFFSET KEY
 * VALUE TIMESTAMP of each record.
 *
 * Eight transactions are open at once. They end together, so their control batches follow each other. Every second one aborts.
 */
public class Transact {
    public static void main(String[] args) throws Exception {
        var producers = new ArrayList<Producer<String, String>>();
        for (int i = 0; i < 8; i++) {
            var settings = Map.<String, Object>of("bootstrap.servers", args[0], "transactional.id", args[1] + "-" + i);
            producers.add(new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer()));
            producers.get(i).initTransactions();
        }
        var lines = new BufferedReader(new InputStreamReader(System.in)).lines().iterator();
        while (lines.hasNext()) {
            for (var producer : producers) {
                producer.beginTransaction();
                send(producer, args[1], lines, Integer.parseInt(args[2]));
            }
            for (int i = 0; i < producers.size(); i += 2) {
                producers.get(i + 1).abortTransaction();
                producers.get(i).commitTransaction();
            }
        }
        producers.forEach(Producer::close);
    }

    private static void send(Producer<String, String> producer, String topic, Iterator<String> lines, int count) throws Exception {
        var pending = new LinkedHashMap<Future<RecordMetadata>, String>();
        while (pending.size() < count && lines.hasNext()) {
            String value = lines.next(), key = "key-of-" + value;
            pending.put(producer.send(new ProducerRecord<>(topic, 0, key, value)), key + " " + value);
        }
        for (var sent : pending.entrySet()) {
            RecordMetadata at = sent.getKey().get();
            System.out.println("0 " + at.offset() + " " + sent.getValue() + " " + at.timestamp());
        }
    }
}

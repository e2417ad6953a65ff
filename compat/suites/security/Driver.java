import static java.lang.System.getenv;

import java.io.IOException;
import java.nio.file.*;
import java.time.Duration;
import java.util.*;
import org.apache.kafka.clients.consumer.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.serialization.*;

/** The driver for Kafka's Java client. check.py describes its variables. */
public class Driver {
    private static final String SECURITY = "org.apache.kafka.common.security.";
    private static final int COUNT = Integer.parseInt(getenv("COUNT"));

    public static void main(String[] args) throws Exception {
        boolean tls = !getenv("CA").isEmpty(), sasl = !getenv("MECHANISM").isEmpty();
        var settings = new Properties();
        settings.put("bootstrap.servers", getenv("ADDRESS"));
        settings.put("security.protocol", (sasl ? "SASL_" : "") + (tls ? "SSL" : "PLAINTEXT"));
        if (tls) addTls(settings);
        if (sasl) addSasl(settings, getenv("MECHANISM"));
        if (getenv("ACTION").equals("produce")) produce(settings);
        else consume(settings);
    }

    private static void addTls(Properties settings) throws IOException {
        settings.put("ssl.truststore.type", "PEM");
        settings.put("ssl.truststore.location", getenv("CA"));
        if (getenv("CERTIFICATE").isEmpty()) return;
        settings.put("ssl.keystore.type", "PEM");
        settings.put("ssl.keystore.certificate.chain", Files.readString(Path.of(getenv("CERTIFICATE"))));
        settings.put("ssl.keystore.key", Files.readString(Path.of(getenv("KEY"))));
    }

    private static void addSasl(Properties settings, String mechanism) throws IOException {
        settings.put("sasl.mechanism", mechanism);
        if (mechanism.equals("OAUTHBEARER")) {
            String token = Files.writeString(Files.createTempFile(Path.of(""), "token", ""), getenv("SECRET")).toUri().toString();
            System.setProperty("org.apache.kafka.sasl.oauthbearer.allowed.urls", token);
            settings.put("sasl.oauthbearer.token.endpoint.url", token);
            settings.put("sasl.login.callback.handler.class", SECURITY + "oauthbearer.OAuthBearerLoginCallbackHandler");
            settings.put("sasl.jaas.config", SECURITY + "oauthbearer.OAuthBearerLoginModule required;");
        } else {
            String module = SECURITY + (mechanism.equals("PLAIN") ? "plain.PlainLoginModule" : "scram.ScramLoginModule");
            settings.put("sasl.jaas.config", "%s required username='%s' password='%s';".formatted(module, getenv("LOGIN"), getenv("SECRET")));
        }
    }

    private static void produce(Properties settings) throws Exception {
        try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
            for (int i = 0; i < COUNT; i++) {
                producer.send(new ProducerRecord<>(getenv("TOPIC"), Integer.toString(i))).get();
                Thread.sleep(Long.parseLong(getenv("PAUSE_MS")));
            }
        }
    }

    private static void consume(Properties settings) {
        settings.put("group.id", getenv("GROUP"));
        settings.put("auto.offset.reset", "earliest");
        try (var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of(getenv("TOPIC")));
            for (int read = 0; read < COUNT; ) {
                var records = consumer.poll(Duration.ofSeconds(1));
                records.forEach(record -> System.out.println(record.value()));
                read += records.count();
            }
        }
    }
}

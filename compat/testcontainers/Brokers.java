import com.github.dockerjava.api.command.InspectContainerResponse;

import org.testcontainers.containers.GenericContainer;
import org.testcontainers.containers.output.ToStringConsumer;
import org.testcontainers.images.builder.Transferable;
import org.testcontainers.kafka.ConfluentKafkaContainer;
import org.testcontainers.kafka.KafkaContainer;
import org.testcontainers.redpanda.RedpandaContainer;
import org.testcontainers.utility.DockerImageName;

import java.io.IOException;
import java.util.ArrayList;
import java.util.List;

/** Starts the image with Testcontainers for Java. `run` starts this file. */
@SuppressWarnings("deprecation")
public class Brokers {
    static final DockerImageName IMAGE = DockerImageName.parse("localhost/ottla-kafka:8.0.0");
    static final DockerImageName APACHE = IMAGE.asCompatibleSubstituteFor("apache/kafka");
    static final DockerImageName CONFLUENT =
            IMAGE.asCompatibleSubstituteFor("confluentinc/cp-kafka");
    static final DockerImageName REDPANDA =
            IMAGE.asCompatibleSubstituteFor("redpandadata/redpanda");
    static final String SASL = "SASL_PLAINTEXT";
    static final String SCRAM = "SCRAM-SHA-256";
    static boolean hasFailed;

    public static void main(String[] arguments) {
        check("KafkaContainer", new KafkaContainer(APACHE));
        check("ConfluentKafkaContainer", new ConfluentKafkaContainer(CONFLUENT));
        check("deprecated class, ZooKeeper", deprecated());
        check("deprecated class, KRaft", deprecated().withKraft());
        check("KafkaContainer, PLAIN", withPlain(new KafkaContainer(APACHE)), SASL, "PLAIN");
        check(
                "ConfluentKafkaContainer, PLAIN",
                withPlain(new ConfluentKafkaContainer(CONFLUENT)),
                SASL,
                "PLAIN");
        check("deprecated class, PLAIN", withPlain(deprecated()), SASL, "PLAIN");
        check("ConfluentKafkaContainer, --add-scram", new WithScram(), SASL, SCRAM);
        check("RedpandaContainer", new RedpandaContainer(REDPANDA));
        System.exit(hasFailed ? 1 : 0);
    }

    static org.testcontainers.containers.KafkaContainer deprecated() {
        return new org.testcontainers.containers.KafkaContainer(CONFLUENT);
    }

    static void requireSasl(GenericContainer<?> broker, String mechanism) {
        broker.addEnv(
                "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP",
                "CONTROLLER:PLAINTEXT,BROKER:" + SASL + ",PLAINTEXT:" + SASL);
        broker.addEnv("KAFKA_SASL_MECHANISM_INTER_BROKER_PROTOCOL", mechanism);
        broker.addEnv("KAFKA_LISTENER_NAME_PLAINTEXT_SASL_ENABLED_MECHANISMS", mechanism);
    }

    static GenericContainer<?> withPlain(GenericContainer<?> broker) {
        requireSasl(broker, "PLAIN");
        String users =
                """
                org.apache.kafka.common.security.plain.PlainLoginModule required \
                username="admin" password="other" user_admin="other" user_app="secret";\
                """;
        broker.addEnv("KAFKA_LISTENER_NAME_BROKER_SASL_ENABLED_MECHANISMS", "PLAIN");
        broker.addEnv("KAFKA_LISTENER_NAME_BROKER_PLAIN_SASL_JAAS_CONFIG", users);
        broker.addEnv("KAFKA_LISTENER_NAME_PLAINTEXT_PLAIN_SASL_JAAS_CONFIG", users);
        return broker;
    }

    /** The module has no option for SCRAM, so its users add a command to a start script. */
    static class WithScram extends ConfluentKafkaContainer {
        WithScram() {
            super(CONFLUENT);
            requireSasl(this, SCRAM);
            String jaas =
                    """
                    KafkaServer {
                      org.apache.kafka.common.security.scram.ScramLoginModule required
                        username="app" password="secret";
                    };
                    """;
            withCopyToContainer(Transferable.of(jaas), "/etc/kafka/jaas.conf");
            addEnv("KAFKA_OPTS", "-Djava.security.auth.login.config=/etc/kafka/jaas.conf");
            addEnv("KAFKA_SASL_ENABLED_MECHANISMS", SCRAM);
        }

        @Override
        protected void containerIsStarting(InspectContainerResponse container) {
            String script =
                    """
                    echo kafka-storage format -c /etc/kafka/kafka.properties -t $CLUSTER_ID \
                      --ignore-formatted --add-scram 'SCRAM-SHA-256=[name=app,password=secret]' \
                      >> /etc/confluent/docker/configure
                    """;
            try {
                execInContainer("sh", "-c", script);
            } catch (IOException | InterruptedException error) {
                throw new IllegalStateException(error);
            }
            super.containerIsStarting(container);
        }
    }

    static void check(String name, GenericContainer<?> broker, String... login) {
        var log = new ToStringConsumer();
        try (broker) {
            broker.withLogConsumer(log).start();
            int port = broker instanceof org.testcontainers.containers.KafkaContainer ? 9093 : 9092;
            String address = broker.getHost() + ":" + broker.getMappedPort(port);
            var command = new ArrayList<>(List.of("round-trip", "Java, " + name, address));
            command.addAll(List.of(login));
            if (new ProcessBuilder(command).inheritIO().start().waitFor() != 0) {
                throw new IOException("the round trip failed");
            }
        } catch (IOException | InterruptedException | RuntimeException error) {
            System.out.printf("FAILED  Java, %s: %s%n%s", name, error, log.toUtf8String());
            hasFailed = true;
        }
    }
}

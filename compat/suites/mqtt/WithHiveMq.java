import static java.nio.charset.StandardCharsets.UTF_8;

import com.hivemq.client.mqtt.MqttClient;
import com.hivemq.client.mqtt.MqttClientBuilder;
import com.hivemq.client.mqtt.MqttGlobalPublishFilter;
import com.hivemq.client.mqtt.datatypes.MqttQos;
import com.hivemq.client.mqtt.mqtt3.Mqtt3AsyncClient;
import com.hivemq.client.mqtt.mqtt5.Mqtt5AsyncClient;
import com.hivemq.client.mqtt.mqtt5.message.publish.Mqtt5PayloadFormatIndicator;
import com.hivemq.client.mqtt.mqtt5.message.publish.Mqtt5Publish;
import java.io.BufferedReader;
import java.io.FileInputStream;
import java.io.InputStreamReader;
import java.security.KeyStore;
import java.security.cert.CertificateFactory;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.stream.Collectors;
import javax.net.ssl.TrustManagerFactory;

/** The adapter for HiveMQ's client. adapter.py describes the commands. */
public class WithHiveMq {
    static final Map<String, MqttClient> clients = new HashMap<>();

    public static void main(String[] arguments) throws Exception {
        var input = new BufferedReader(new InputStreamReader(System.in, UTF_8));
        for (String line; (line = input.readLine()) != null; ) {
            String[] words = line.split("\t");
            var fields = new HashMap<String, String>();
            for (int i = 1; i < words.length; i++) {
                String[] field = words[i].split("=", 2);
                fields.put(field[0], field[1]);
            }
            try {
                switch (words[0]) {
                    case "connect" -> connect(fields);
                    case "publish" -> publish(fields);
                    default -> disconnect(clients.remove(fields.get("id")));
                }
                System.out.println("ok");
            } catch (Exception error) {
                System.out.println("error\ttext=" + error.toString().replaceAll("\\s", " "));
            }
        }
        System.exit(0);
    }

    static void connect(Map<String, String> fields) throws Exception {
        MqttClientBuilder builder =
            MqttClient.builder().identifier(fields.get("id")).serverHost("127.0.0.1").serverPort(Integer.parseInt(fields.get("port")));
        if (fields.containsKey("ca")) builder.sslConfig().trustManagerFactory(trust(fields.get("ca"))).applySslConfig();
        boolean five = fields.get("version").equals("5");
        clients.put(fields.get("id"), five ? connect5(builder, fields) : connect3(builder, fields));
    }

    static MqttClient connect3(MqttClientBuilder builder, Map<String, String> fields) {
        Mqtt3AsyncClient client = builder.useMqttVersion3().buildAsync();
        client.publishes(MqttGlobalPublishFilter.ALL,
            message -> System.out.println(line(fields, message.getTopic(), message.getPayloadAsBytes(), message.getQos(), message.isRetain())));
        var connect = client.connectWith().cleanSession(!fields.containsKey("keep"));
        if (fields.containsKey("user")) connect.simpleAuth().username(fields.get("user")).password(bytes(fields.get("password"))).applySimpleAuth();
        if (fields.containsKey("will")) connect.willPublish().topic(fields.get("will")).payload(bytes("gone")).qos(MqttQos.AT_LEAST_ONCE).applyWillPublish();
        connect.send().join();
        for (String filter : fields.get("filters").split(",")) {
            if (!filter.isEmpty()) client.subscribeWith().topicFilter(filter).qos(qos(fields)).send().join();
        }
        return client;
    }

    static MqttClient connect5(MqttClientBuilder builder, Map<String, String> fields) {
        Mqtt5AsyncClient client = builder.useMqttVersion5().buildAsync();
        client.publishes(MqttGlobalPublishFilter.ALL, message -> System.out.println(
            line(fields, message.getTopic(), message.getPayloadAsBytes(), message.getQos(), message.isRetain()) + properties(message)));
        boolean keep = fields.containsKey("keep");
        var connect = client.connectWith().cleanStart(!keep).sessionExpiryInterval(keep ? 600 : 0);
        if (fields.containsKey("user")) connect.simpleAuth().username(fields.get("user")).password(bytes(fields.get("password"))).applySimpleAuth();
        if (fields.containsKey("will")) connect.willPublish().topic(fields.get("will")).payload(bytes("gone")).qos(MqttQos.AT_LEAST_ONCE).applyWillPublish();
        connect.send().join();
        for (String filter : fields.get("filters").split(",")) {
            if (!filter.isEmpty()) client.subscribeWith().topicFilter(filter).qos(qos(fields)).send().join();
        }
        return client;
    }

    static void publish(Map<String, String> fields) {
        MqttClient client = clients.get(fields.get("id"));
        String topic = fields.get("topic");
        boolean retain = fields.containsKey("retain");
        var sent = new ArrayList<CompletableFuture<?>>();
        for (String payload : fields.get("payloads").split(",")) {
            if (client instanceof Mqtt3AsyncClient old) {
                sent.add(old.publishWith().topic(topic).payload(bytes(payload)).qos(qos(fields)).retain(retain).send());
                continue;
            }
            var message = ((Mqtt5AsyncClient) client).publishWith().topic(topic).payload(bytes(payload)).qos(qos(fields)).retain(retain);
            if (fields.containsKey("properties")) {
                message.contentType("text/plain").responseTopic("answers/7").correlationData(bytes("c-17"))
                    .payloadFormatIndicator(Mqtt5PayloadFormatIndicator.UTF_8).messageExpiryInterval(600)
                    .userProperties().add("b", "1").add("a", "2").applyUserProperties();
            }
            sent.add(message.send());
        }
        sent.forEach(CompletableFuture::join);
    }

    static void disconnect(MqttClient client) {
        (client instanceof Mqtt3AsyncClient old ? old.disconnect() : ((Mqtt5AsyncClient) client).disconnect()).join();
    }

    static String line(Map<String, String> fields, Object topic, byte[] payload, MqttQos qos, boolean retain) {
        return "message\tid=%s\ttopic=%s\tpayload=%s\tqos=%d\tretain=%d"
            .formatted(fields.get("id"), topic, new String(payload, UTF_8), qos.getCode(), retain ? 1 : 0);
    }

    static String properties(Mqtt5Publish message) {
        if (message.getContentType().isEmpty()) return "";
        return "\ttype=%s\tresponse=%s\tcorrelation=%s\tutf8=%d\texpiry=%d\tuser=%s".formatted(
            message.getContentType().get(),
            message.getResponseTopic().orElse(null),
            message.getCorrelationData().map(UTF_8::decode).orElse(null),
            message.getPayloadFormatIndicator().map(Mqtt5PayloadFormatIndicator::getCode).orElse(0),
            message.getMessageExpiryInterval().orElse(0),
            message.getUserProperties().asList().stream().map(pair -> pair.getName() + ":" + pair.getValue()).collect(Collectors.joining(" ")));
    }

    static TrustManagerFactory trust(String authority) throws Exception {
        var store = KeyStore.getInstance(KeyStore.getDefaultType());
        store.load(null, null);
        try (var file = new FileInputStream(authority)) {
            store.setCertificateEntry("authority", CertificateFactory.getInstance("X.509").generateCertificate(file));
        }
        var factory = TrustManagerFactory.getInstance(TrustManagerFactory.getDefaultAlgorithm());
        factory.init(store);
        return factory;
    }

    static MqttQos qos(Map<String, String> fields) {
        return MqttQos.fromCode(Integer.parseInt(fields.get("qos")));
    }

    static byte[] bytes(String text) {
        return text.getBytes(UTF_8);
    }
}

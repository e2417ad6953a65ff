package ottla.junit;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.IOException;
import java.io.InputStream;
import java.net.HttpURLConnection;
import java.net.Proxy;
import java.net.URI;
import java.net.URLEncoder;

/** What a test can do to its brokers, which have the ids 0, 1 and so on. */
public final class Faults {
    private final String url;

    Faults(String http) {
        url = http + "/api/v1/faults/";
    }

    /** Closes a broker's connections, and refuses new ones. */
    public void kill(int broker) {
        call("POST", "brokers/" + broker + "/kill", "");
    }

    /** Kills a broker, and leaves its partitions without a leader until its restart. */
    public void killWithoutTakeover(int broker) {
        call("POST", "brokers/" + broker + "/kill-without-takeover", "");
    }

    /** Starts a broker again, with its address and its data. */
    public void restart(int broker) {
        call("POST", "brokers/" + broker + "/restart", "");
    }

    /** Keeps a broker's connections open, but answers nothing. */
    public void freeze(int broker) {
        call("POST", "brokers/" + broker + "/freeze", "");
    }

    /** Lets a frozen broker go on. */
    public void thaw(int broker) {
        call("POST", "brokers/" + broker + "/thaw", "");
    }

    /** Makes producers get KAFKA_STORAGE_ERROR. */
    public void fillDisk() {
        call("POST", "disk/fill", "");
    }

    /** Lets producers write again. */
    public void freeDisk() {
        call("POST", "disk/free", "");
    }

    /** Begins a rebalance of a group. */
    public void rebalance(String group) {
        call(
                "POST",
                "groups/" + URLEncoder.encode(group, UTF_8).replace("+", "%20") + "/rebalance",
                "");
    }

    /** Adds a fault for some requests. */
    public AddedRule add(Rule rule) {
        return new AddedRule("rules/" + Json.number(call("POST", "rules", rule.toString()), "id"));
    }

    /** A rule in force. */
    public final class AddedRule {
        private final String path;

        private AddedRule(String path) {
            this.path = path;
        }

        /** How many requests it has applied to. */
        public long hits() {
            return Json.number(call("GET", path, ""), "hits");
        }

        /** Ends the fault. */
        public void remove() {
            call("DELETE", path, "");
        }
    }

    private String call(String method, String path, String body) {
        try {
            HttpURLConnection connection =
                    (HttpURLConnection)
                            URI.create(url + path).toURL().openConnection(Proxy.NO_PROXY);
            connection.setRequestMethod(method);
            connection.setReadTimeout(Ottla.PATIENCE * 1000);
            if (!body.isEmpty()) {
                connection.setDoOutput(true);
                connection.getOutputStream().write(body.getBytes(UTF_8));
            }
            boolean isOk = connection.getResponseCode() == HttpURLConnection.HTTP_OK;
            try (InputStream stream =
                    isOk ? connection.getInputStream() : connection.getErrorStream()) {
                String answer = new String(stream.readAllBytes(), UTF_8);
                if (!isOk) {
                    throw new IllegalStateException(Json.text(answer, "error"));
                }
                return answer;
            }
        } catch (IOException error) {
            throw new IllegalStateException("ottla does not answer: " + error, error);
        }
    }
}

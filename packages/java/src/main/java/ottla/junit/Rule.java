package ottla.junit;

import java.time.Duration;
import java.util.LinkedHashMap;
import java.util.Map;
import java.util.stream.Collectors;

/**
 * A fault for some requests. Without a condition, it applies to all of them until it is removed.
 */
public final class Rule {
    private static final Rule EMPTY = new Rule(Map.of());

    /** The values are JSON. */
    private final Map<String, String> fields;

    private Rule(Map<String, String> fields) {
        this.fields = fields;
    }

    /** Holds a request back for this time, and then lets it take effect. */
    public static Rule delay(Duration time) {
        return EMPTY.with("delay_ms", time.toMillis());
    }

    /** Answers with this error, such as NOT_ENOUGH_REPLICAS. The rule needs a {@link #request}. */
    public static Rule error(String name) {
        return EMPTY.with("error", Json.quote(name));
    }

    /** Closes the connection before the request takes effect. */
    public static Rule dropBefore() {
        return EMPTY.with("drop", Json.quote("before"));
    }

    /** Lets the request take effect, and closes the connection instead of answering. */
    public static Rule dropAfter() {
        return EMPTY.with("drop", Json.quote("after"));
    }

    /** Applies only to this kind of request, such as Produce. */
    public Rule request(String name) {
        return with("request", Json.quote(name));
    }

    /** Applies only to requests that name this topic. */
    public Rule topic(String name) {
        return with("topic", Json.quote(name));
    }

    /** Applies only to requests that name this partition. The rule needs a {@link #topic}. */
    public Rule partition(int index) {
        return with("partition", index);
    }

    /** Applies only to requests with this client id. */
    public Rule client(String id) {
        return with("client", Json.quote(id));
    }

    /** Applies only to requests to this broker. */
    public Rule broker(int id) {
        return with("broker", id);
    }

    /** Applies only this many times. */
    public Rule count(long times) {
        return with("count", times);
    }

    private Rule with(String name, Object json) {
        Map<String, String> changed = new LinkedHashMap<>(fields);
        changed.put(name, json.toString());
        return new Rule(changed);
    }

    /** The rule as JSON. */
    @Override
    public String toString() {
        return fields.entrySet().stream()
                .map(field -> Json.quote(field.getKey()) + ":" + field.getValue())
                .collect(Collectors.joining(",", "{", "}"));
    }
}

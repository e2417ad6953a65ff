import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.node.ArrayNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import com.fasterxml.jackson.databind.node.TextNode;

import org.apache.avro.Schema;
import org.apache.avro.SchemaCompatibility;

import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.Set;
import java.util.function.Consumer;

/**
 * Generates pairs of Avro schemas with the verdicts of Avro's Java library.
 *
 * <p>Usage: AvroPairs COUNT SEED [REGISTRY_URL]. Without a URL, it prints one line of JSON for each
 * pair. With a URL, it prints the pairs that the registry judges differently, and fails if there
 * are any. Pairs whose new schema is invalid come on top of COUNT.
 */
public final class AvroPairs {
    private static final ObjectMapper JSON = new ObjectMapper();
    private static final List<String> PRIMITIVES =
            List.of("null", "boolean", "int", "long", "float", "double", "bytes", "string");
    private static final List<String> LOGICAL =
            List.of(
                    "int date",
                    "int time-millis",
                    "long time-micros",
                    "long timestamp-millis",
                    "long timestamp-micros",
                    "string uuid",
                    "bytes decimal");
    private static final List<String> NAMESPACES = List.of("", "a", "a.b");

    /** A type within a schema, and the way to replace it. */
    private record Place(JsonNode type, Consumer<JsonNode> replace) {}

    private final Random random;
    private final List<String> names = new ArrayList<>();

    private AvroPairs(Random random) {
        this.random = random;
    }

    public static void main(String[] args) throws Exception {
        int count = Integer.parseInt(args[0]);
        Random random = new Random(Long.parseLong(args[1]));
        Registry registry =
                args.length > 2 ? new Registry(args[2], HttpClient.newHttpClient()) : null;
        int valid = 0;
        int all = 0;
        int different = 0;
        while (valid < count) {
            ObjectNode pair = new AvroPairs(random).pair();
            if (pair == null) continue;
            all++;
            if (pair.get("valid").asBoolean()) valid++;
            if (registry == null) {
                System.out.println(pair);
            } else if (!registry.agrees("avro-pair-" + args[1] + "-" + all, pair)) {
                different++;
                System.out.println(pair);
            }
        }
        if (registry != null) {
            System.out.printf(
                    "%d pairs, %d invalid schemas, %d disagreements%n",
                    valid, all - valid, different);
        }
        System.exit(different == 0 ? 0 : 1);
    }

    /** Returns null if the old schema is invalid, nothing has changed, or a name is ambiguous. */
    private ObjectNode pair() {
        JsonNode before = oneIn(5) ? type(2, "") : named("record", 3, "");
        Schema old = parse(before);
        if (old == null) return null;
        ArrayNode after = JSON.createArrayNode().add(before.<JsonNode>deepCopy());
        for (int left = random.nextInt(3); left >= 0; left--) {
            List<Place> places = new ArrayList<>();
            collect(after.get(0), type -> after.set(0, type), places);
            mutate(pick(places));
        }
        if (before.equals(after.get(0))) return null;
        for (JsonNode schema : List.of(before, after)) {
            if (isAmbiguous(schema, "", Set.of(), new HashSet<>())) return null;
        }
        Schema next = parse(after.get(0));
        ObjectNode pair = JSON.createObjectNode().put("old", before.toString());
        pair.put("new", after.get(0).toString()).put("valid", next != null);
        if (next == null) return pair;
        return pair.put("backward", reads(next, old))
                .put("forward", reads(old, next))
                .put("printed", next.toString());
    }

    /**
     * Whether a short name within a namespace can mean an enclosing record, and also a type without
     * a namespace. Avro 1.12.2 overlooks the enclosing record then. Ottla finds it.
     */
    private static boolean isAmbiguous(
            JsonNode type, String outer, Set<String> enclosing, Set<String> bare) {
        if (type.isTextual())
            return !outer.isEmpty()
                    && enclosing.contains(type.asText())
                    && bare.contains(type.asText());
        String name = type.path("name").asText();
        int dot = name.lastIndexOf('.');
        String namespace = dot < 0 ? type.path("namespace").asText(outer) : name.substring(0, dot);
        if (namespace.isEmpty()) bare.add(name);
        Set<String> open = new HashSet<>(enclosing);
        open.add(name.substring(dot + 1));
        List<JsonNode> inner = new ArrayList<>(List.of(type.path("items"), type.path("values")));
        if (type.isArray()) type.forEach(inner::add);
        type.path("fields").forEach(field -> inner.add(field.get("type")));
        return inner.stream()
                .anyMatch(it -> !it.isMissingNode() && isAmbiguous(it, namespace, open, bare));
    }

    private static Schema parse(JsonNode schema) {
        try {
            return new Schema.Parser().setValidateDefaults(false).parse(schema.toString());
        } catch (RuntimeException invalid) {
            return null;
        }
    }

    private static boolean reads(Schema reader, Schema writer) {
        try {
            return SchemaCompatibility.checkReaderWriterCompatibility(reader, writer).getType()
                    == SchemaCompatibility.SchemaCompatibilityType.COMPATIBLE;
        } catch (RuntimeException error) {
            // The library throws if the aliases of a field match several fields.
            if (String.valueOf(error.getMessage()).contains("matches multiple fields"))
                return false;
            throw error;
        }
    }

    private JsonNode type(int depth, String namespace) {
        return switch (random.nextInt(depth > 0 ? 13 : 7)) {
            case 0 -> named("enum", depth, namespace);
            case 1 -> named("fixed", depth, namespace);
            case 2 -> new TextNode(pick(names.isEmpty() ? PRIMITIVES : names));
            case 3 -> {
                String[] words = pick(LOGICAL).split(" ");
                yield words[1].equals("decimal")
                        ? decimal(object(words[0]))
                        : object(words[0]).put("logicalType", words[1]);
            }
            case 7 -> object("array").set("items", type(depth - 1, namespace));
            case 8 -> object("map").set("values", type(depth - 1, namespace));
            case 9, 10 -> named("record", depth, namespace);
            case 11, 12 -> {
                ArrayNode union = JSON.createArrayNode();
                if (oneIn(2)) union.add("null");
                for (int left = random.nextInt(4); left > 0; left--)
                    union.add(type(depth - 1, namespace));
                yield union;
            }
            default -> oneIn(6) ? object(pick(PRIMITIVES)) : new TextNode(pick(PRIMITIVES));
        };
    }

    private ObjectNode named(String kind, int depth, String outer) {
        // Some names repeat, so that a union can have two branches with one short name.
        String name = "T" + (oneIn(6) ? 0 : names.size());
        ObjectNode type = object(kind).put("name", name);
        String namespace = oneIn(2) ? pick(NAMESPACES) : outer;
        String full = namespace.isEmpty() ? name : namespace + "." + name;
        if (!namespace.isEmpty() && oneIn(3)) type.put("name", full);
        else if (!namespace.equals(outer)) type.put("namespace", namespace);
        names.add(oneIn(4) ? name : full);
        switch (kind) {
            case "fixed" -> (oneIn(4) ? decimal(type) : type).put("size", 4 + random.nextInt(2));
            case "enum" ->
                    (oneIn(3) ? type.put("default", "A") : type)
                            .putArray("symbols")
                            .add("A")
                            .add("B");
            default -> {
                ArrayNode fields = type.putArray("fields");
                for (int left = random.nextInt(4); left >= 0; left--)
                    fields.add(field("f" + left, depth - 1, namespace));
            }
        }
        return type;
    }

    private ObjectNode field(String name, int depth, String namespace) {
        ObjectNode field =
                JSON.createObjectNode().put("name", name).set("type", type(depth, namespace));
        return oneIn(3) ? withDefault(field) : field;
    }

    private static ObjectNode withDefault(ObjectNode field) {
        return field.set("default", example(field.get("type")));
    }

    /**
     * A reference gets null, which is an invalid default. Such defaults are common in registries.
     */
    private static JsonNode example(JsonNode type) {
        if (type.isArray()) return example(type.path(0));
        ObjectNode members = JSON.createObjectNode();
        for (JsonNode field : type.path("fields"))
            members.set(field.get("name").asText(), example(field.get("type")));
        return JSON.valueToTree(
                switch (type.path("type").asText(type.asText())) {
                    case "boolean" -> true;
                    case "int", "long", "float", "double" -> 1;
                    case "bytes", "string", "enum" -> "A";
                    case "fixed" -> "x".repeat(type.get("size").asInt());
                    case "array" -> List.of();
                    case "map", "record" -> members;
                    default -> JSON.nullNode();
                });
    }

    private static void collect(JsonNode type, Consumer<JsonNode> replace, List<Place> places) {
        places.add(new Place(type, replace));
        for (int i = 0; type.isArray() && i < type.size(); i++) {
            int index = i;
            collect(type.get(i), it -> ((ArrayNode) type).set(index, it), places);
        }
        for (String key : List.of("items", "values")) {
            if (type.has(key))
                collect(type.get(key), it -> ((ObjectNode) type).set(key, it), places);
        }
        for (JsonNode field : type.path("fields")) {
            collect(
                    field.get("type"),
                    it -> {
                        ObjectNode changed = ((ObjectNode) field).set("type", it);
                        if (changed.has("default")) withDefault(changed);
                    },
                    places);
        }
    }

    private void mutate(Place place) {
        JsonNode type = place.type();
        if (oneIn(10)) {
            place.replace().accept(type(1, ""));
        } else if (oneIn(8)) {
            place.replace().accept(JSON.createArrayNode().add(type).add(type(0, "")));
        } else if (type instanceof ArrayNode union) {
            if (!union.isEmpty() && oneIn(4)) place.replace().accept(union.get(0));
            else mutateList(union, type(1, ""));
        } else if (type.has("precision") && oneIn(2)) {
            decimal((ObjectNode) type);
        } else if (type.has("name")) {
            mutateNamed((ObjectNode) type);
        } else {
            // Neighbours in the list are mostly promotions.
            int next =
                    PRIMITIVES.indexOf(type.path("type").asText(type.asText()))
                            + random.nextInt(5)
                            - 2;
            place.replace()
                    .accept(new TextNode(PRIMITIVES.get(Math.floorMod(next, PRIMITIVES.size()))));
        }
    }

    private void mutateNamed(ObjectNode type) {
        if (oneIn(8)) {
            type.put("namespace", pick(NAMESPACES));
        } else if (oneIn(6)) {
            rename(type, "U" + random.nextInt(3), pick(List.of("", "", ".", "a.")));
        } else if (type.has("size")) {
            type.put("size", 4 + random.nextInt(2));
        } else if (type.get("symbols") instanceof ArrayNode symbols) {
            if (oneIn(3)) type.put("default", "B");
            mutateList(symbols, new TextNode("C"));
        } else if (type.get("fields").isEmpty() || oneIn(2)) {
            mutateList((ArrayNode) type.get("fields"), field("g" + random.nextInt(5), 1, ""));
        } else {
            ObjectNode field =
                    (ObjectNode) type.get("fields").get(random.nextInt(type.get("fields").size()));
            switch (random.nextInt(6)) {
                case 0 -> field.remove("default");
                case 1 -> withDefault(field);
                case 2 -> field.putArray("aliases").add("f1").add("f0");
                case 3 ->
                        field.put("doc", "text")
                                .put("order", pick(List.of("ascending", "IGNORE", "up")));
                default -> rename(field, "h" + random.nextInt(3), "");
            }
        }
    }

    private void rename(ObjectNode node, String name, String aliasPrefix) {
        if (!oneIn(4)) node.putArray("aliases").add(aliasPrefix + node.get("name").asText());
        node.put("name", oneIn(15) ? name + "-x" : name);
    }

    /** Adds, removes or moves an item. */
    private void mutateList(ArrayNode list, JsonNode fresh) {
        if (list.isEmpty() || oneIn(2)) {
            list.insert(random.nextInt(list.size() + 1), fresh);
        } else {
            JsonNode removed = list.remove(random.nextInt(list.size()));
            if (oneIn(3)) list.add(removed);
        }
    }

    private ObjectNode decimal(ObjectNode type) {
        return type.put("logicalType", "decimal")
                .put("precision", 4 + random.nextInt(2))
                .put("scale", random.nextInt(2));
    }

    private static ObjectNode object(String type) {
        return JSON.createObjectNode().put("type", type);
    }

    private boolean oneIn(int cases) {
        return random.nextInt(cases) == 0;
    }

    private <T> T pick(List<T> items) {
        return items.get(random.nextInt(items.size()));
    }

    private record Registry(String url, HttpClient client) {
        /** Adds the registry's last answer to the pair. */
        boolean agrees(String subject, ObjectNode pair) throws Exception {
            String versions = "/subjects/" + subject + "/versions";
            Map<String, JsonNode> next = Map.of("schema", pair.get("new"));
            if (!pair.get("valid").asBoolean())
                return send("POST", versions, next, pair).path("error_code").asInt() == 42201;
            if (!send("POST", versions, Map.of("schema", pair.get("old")), pair).has("id"))
                return false;
            for (String direction : List.of("backward", "forward")) {
                Map<String, String> level = Map.of("compatibility", direction.toUpperCase());
                if (send("PUT", "/config/" + subject, level, pair).has("error_code")) return false;
                JsonNode answer =
                        send(
                                "POST",
                                "/compatibility" + versions + "/latest?verbose=true",
                                next,
                                pair);
                if (!pair.get(direction).equals(answer.get("is_compatible"))) return false;
            }
            return true;
        }

        private JsonNode send(String method, String path, Object body, ObjectNode pair)
                throws Exception {
            HttpRequest request =
                    HttpRequest.newBuilder(URI.create(url + path))
                            .version(HttpClient.Version.HTTP_1_1)
                            .timeout(Duration.ofSeconds(60))
                            .header("Content-Type", "application/vnd.schemaregistry.v1+json")
                            .method(
                                    method,
                                    HttpRequest.BodyPublishers.ofString(
                                            JSON.writeValueAsString(body)))
                            .build();
            JsonNode answer =
                    JSON.readTree(
                            client.send(request, HttpResponse.BodyHandlers.ofString()).body());
            pair.set("answer", answer);
            return answer;
        }
    }
}

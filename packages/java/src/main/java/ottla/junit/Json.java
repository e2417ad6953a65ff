package ottla.junit;

import java.util.regex.MatchResult;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/**
 * Reads single fields of the broker's own JSON, which has no spaces. A library for that could
 * conflict with the version that the program under test uses.
 */
final class Json {
    private static final Pattern ESCAPE = Pattern.compile("\\\\(u\\p{XDigit}{4}|.)");

    private Json() {}

    /** Empty if the field is missing or null. */
    static String text(String json, String name) {
        Matcher field =
                Pattern.compile("\"" + name + "\":\"((?:[^\"\\\\]++|\\\\.)*+)\"").matcher(json);
        return field.find() ? ESCAPE.matcher(field.group(1)).replaceAll(Json::unescape) : "";
    }

    static long number(String json, String name) {
        Matcher field = Pattern.compile("\"" + name + "\":(\\d+)").matcher(json);
        if (!field.find()) {
            throw new IllegalStateException("the answer of ottla has no " + name + ": " + json);
        }
        return Long.parseLong(field.group(1));
    }

    static String quote(String text) {
        StringBuilder json = new StringBuilder("\"");
        for (char letter : text.toCharArray()) {
            boolean isPlain = letter >= ' ' && letter != '"' && letter != '\\';
            json.append(isPlain ? String.valueOf(letter) : String.format("\\u%04x", (int) letter));
        }
        return json.append('"').toString();
    }

    private static String unescape(MatchResult escape) {
        String code = escape.group(1);
        int control = "bfnrt".indexOf(code);
        char letter =
                code.length() > 1
                        ? (char) Integer.parseInt(code.substring(1), 16)
                        : control < 0 ? code.charAt(0) : "\b\f\n\r\t".charAt(control);
        return Matcher.quoteReplacement(String.valueOf(letter));
    }
}

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNotSame;
import static org.junit.jupiter.api.Assertions.assertSame;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.function.Executable;

import ottla.junit.Faults;
import ottla.junit.Ottla;
import ottla.junit.OttlaTest;
import ottla.junit.Rule;

import java.io.IOException;
import java.net.URI;
import java.nio.charset.StandardCharsets;
import java.time.Duration;

/**
 * What the manual's example leaves out. .ci/check-test-packages runs this against the built jar.
 */
@OttlaTest(args = "--mqtt")
class PackageTest {
    private static Ottla shared;

    @BeforeAll
    static void share(Ottla kafka) {
        shared = kafka;
    }

    private static String get(Ottla kafka, String path) throws IOException {
        try (var stream = URI.create(kafka.http() + "/api/v1/" + path).toURL().openStream()) {
            return new String(stream.readAllBytes(), StandardCharsets.UTF_8);
        }
    }

    private static void assertFails(String cause, Executable action) {
        String message = assertThrows(IllegalStateException.class, action).getMessage();
        assertTrue(message.contains(cause), message);
    }

    @OttlaTest
    void testsShareTheBrokerOfTheirClass(Ottla kafka) {
        assertSame(shared, kafka);
        assertFails("faults are off", kafka::faults);
        assertFails("did you mean num.partitions", () -> Ottla.start("--set=num.partition=3"));
    }

    @OttlaTest(faults = true, settings = "node.id=4")
    void everyFaultReachesTheBroker(Ottla kafka) throws IOException {
        assertNotSame(shared, kafka);
        assertTrue(kafka.mqtt().startsWith("127.0.0.1:"));
        Faults faults = kafka.faults();
        faults.kill(4);
        assertFails("restart it first", () -> faults.freeze(4));
        faults.restart(4);
        faults.killWithoutTakeover(4);
        assertFails("restart it first", () -> faults.freeze(4));
        faults.restart(4);
        faults.freeze(4);
        assertThrows(IOException.class, () -> get(kafka, "topics"));
        faults.thaw(4);
        faults.fillDisk();
        assertTrue(get(kafka, "findings").contains("disk"));
        faults.freeDisk();
        assertFails("\"a/b c\" has no members", () -> faults.rebalance("a/b c"));
        var rule =
                faults.add(Rule.delay(Duration.ofSeconds(1)).client("a\"b").topic("t").broker(4));
        assertTrue(get(kafka, "faults/rules").contains("\"client\":\"a\\\"b\""));
        assertEquals(0, rule.hits());
        rule.remove();
        assertFails("no rule", rule::hits);
        faults.add(Rule.dropBefore().request("Produce").topic("orders").partition(0));
        assertTrue(get(kafka, "faults/rules").contains("\"partition\":0"));
    }
}

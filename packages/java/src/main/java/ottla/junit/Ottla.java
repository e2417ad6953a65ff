package ottla.junit;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.IOException;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;

/**
 * A running broker or cluster, with data of its own and free ports.
 *
 * <p>It is the command {@code ottla}, found through the variable {@code OTTLA_BINARY} or in {@code
 * PATH}. Failures are an {@link IllegalStateException}.
 */
public final class Ottla implements AutoCloseable {
    /** Only a broker that hangs takes this many seconds. */
    static final int PATIENCE = 60;

    private final Process process;
    private final String addresses;
    private final boolean hasFaults;

    private Ottla(Process process, String addresses, boolean hasFaults) {
        this.process = process;
        this.addresses = addresses;
        this.hasFaults = hasFaults;
    }

    /**
     * Starts a broker without {@link OttlaTest}. The arguments are flags of {@code ottla serve}.
     */
    public static Ottla start(String... args) {
        String binary = System.getenv().getOrDefault("OTTLA_BINARY", "");
        List<String> command =
                new ArrayList<>(
                        List.of(binary.isEmpty() ? "ottla" : binary, "serve", "--temporary"));
        command.addAll(List.of(args));
        // The broker ends when its input closes, so it cannot outlive this process.
        ProcessBuilder builder =
                new ProcessBuilder(command).redirectError(ProcessBuilder.Redirect.INHERIT);
        builder.environment().putIfAbsent("OTTLA_LOG", "warn");
        try {
            Process process = builder.start();
            return new Ottla(process, readAddresses(process), command.contains("--faults"));
        } catch (IOException error) {
            String advice =
                    "; install Ottla so that ottla is in PATH, or set OTTLA_BINARY to its path";
            throw new IllegalStateException(error.getMessage() + advice, error);
        }
    }

    private static String readAddresses(Process process) throws IOException {
        CompletableFuture<Boolean> isLate = new CompletableFuture<>();
        isLate.completeOnTimeout(true, PATIENCE, TimeUnit.SECONDS)
                .thenAccept(late -> {
                    if (late) {
                        process.destroyForcibly();
                    }
                });
        String line = process.inputReader(UTF_8).readLine();
        isLate.complete(false);
        if (line != null && !Json.text(line, "bootstrap").isEmpty()) {
            return line;
        }
        process.destroy();
        String reason =
                line == null ? "its standard error has the reason" : Json.text(line, "error");
        throw new IllegalStateException("ottla did not start: " + reason);
    }

    /** The value for a client's {@code bootstrap.servers}. */
    public String bootstrap() {
        return Json.text(addresses, "bootstrap");
    }

    /** The URL of the console and the HTTP API. It is empty if HTTP is off. */
    public String http() {
        return Json.text(addresses, "http");
    }

    /** The address for MQTT clients. It is empty without {@code --mqtt}. */
    public String mqtt() {
        return Json.text(addresses, "mqtt");
    }

    /** The faults, if they are turned on. */
    public Faults faults() {
        if (!hasFaults) {
            throw new IllegalStateException("faults are off: write @OttlaTest(faults = true)");
        }
        return new Faults(http());
    }

    /** Ends the process, which deletes the data. */
    @Override
    public void close() {
        process.toHandle().destroy();
        // This also waits on an interrupted thread, such as that of a test that has timed out.
        process.onExit().completeOnTimeout(process, PATIENCE, TimeUnit.SECONDS).join();
        process.destroyForcibly();
    }
}

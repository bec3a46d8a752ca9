package harness;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.*;
import java.nio.file.*;
import java.util.*;
import java.util.concurrent.ConcurrentHashMap;
import java.util.regex.Pattern;
import java.util.stream.Stream;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.BeforeAll;
import org.junit.platform.commons.support.*;
import org.junit.platform.engine.TestExecutionResult;
import org.junit.platform.engine.discovery.DiscoverySelectors;
import org.junit.platform.engine.support.descriptor.MethodSource;
import org.junit.platform.launcher.*;
import org.junit.platform.launcher.core.*;

/**
 * Runner PLAN: runs the classes of the JSON file PLAN in several threads, and appends what happens to the journal that
 * tally.py describes. It starts no further test once the file `stop` exists in the results directory.
 */
public final class Runner {
    /** Methods that run together: one method, or all methods of a class that shares a cluster between them. */
    private record Unit(String type, List<TestIdentifier> methods, Set<String> locks) {
        List<String> names() {
            return methods.stream().map(Runner::method).distinct().toList();
        }
    }

    /** Methods that count calls in static fields. */
    private static final String STATIC_COUNTERS = "test.*(ClusterResourceListener|Interceptor).*";
    private static final ObjectMapper JSON = new ObjectMapper();
    private static final PrintStream CONSOLE = System.out;
    private static final Path OUT = Path.of(System.getProperty("harness.out"));
    private static final List<Unit> QUEUE = new LinkedList<>();
    private static final Map<Thread, Lane> LANES = new ConcurrentHashMap<>();
    private static JsonNode plan;

    public static void main(String[] arguments) throws Exception {
        plan = JSON.readTree(new File(arguments[0]));
        PrintStream noise = new PrintStream(new FileOutputStream(OUT.resolve("output.log").toFile(), true), true);
        System.setOut(Lane.stream(lane -> lane.out, noise));
        System.setErr(Lane.stream(lane -> lane.err, noise));
        javax.security.auth.login.Configuration.setConfiguration(Lane.JAAS);
        Iterator<JsonNode> classes = plan.get("classes").iterator();
        Launcher launcher = launcher();
        for (boolean more = true; more || !LANES.isEmpty(); Thread.sleep(100)) {
            LANES.forEach(Runner::watch);
            while (more && LANES.size() < plan.get("lanes").asInt() && !startNext() && classes.hasNext()) enqueue(launcher, classes.next());
            more = (classes.hasNext() || !QUEUE.isEmpty()) && !Files.exists(OUT.resolve("stop"));
        }
        Runtime.getRuntime().halt(0);
    }

    private static Launcher launcher() {
        return LauncherFactory.create(LauncherConfig.builder().enablePostDiscoveryFilterAutoRegistration(false).build());
    }

    private static LauncherDiscoveryRequestBuilder request() {
        return LauncherDiscoveryRequestBuilder.request().enableImplicitConfigurationParameters(false).configurationParameters(Map.of(
            "junit.jupiter.extensions.autodetection.enabled", "true",
            "junit.jupiter.execution.timeout.mode", "disabled",
            "junit.jupiter.params.displayname.default", "{displayName}.{argumentsWithNames}"));
    }

    private static void enqueue(Launcher launcher, JsonNode entry) {
        String type = entry.get("name").asText();
        try {
            Class<?> loaded = Class.forName(type, false, Runner.class.getClassLoader());
            TestPlan found = launcher.discover(request().selectors(DiscoverySelectors.selectClass(loaded)).build());
            List<TestIdentifier> all = found.getRoots().stream().flatMap(root -> found.getDescendants(root).stream()).filter(id -> method(id) != null).toList();
            record("found", type, Map.of("methods", all.stream().map(Runner::method).distinct().toList()));
            Pattern wanted = Pattern.compile(plan.get("pattern").asText()), excluded = Pattern.compile(plan.get("excluded").asText());
            Set<String> locks = strings(entry.get("locks")), omitted = strings(entry.get("omit"));
            Map<String, List<TestIdentifier>> units = new LinkedHashMap<>();
            boolean sharesCluster = Stream.of(BeforeAll.class, AfterAll.class) // some classes start their cluster in the first test
                .flatMap(hook -> AnnotationSupport.findAnnotatedMethods(loaded, hook, HierarchyTraversalMode.TOP_DOWN).stream())
                .anyMatch(method -> !method.getDeclaringClass().getSimpleName().equals("QuorumTestHarness"));
            for (TestIdentifier id : all)
                if (wanted.matcher(type + "." + method(id)).find() && !excluded.matcher(type + "." + method(id)).find() && !omitted.contains(method(id)))
                    units.computeIfAbsent(sharesCluster ? type : method(id), any -> new ArrayList<>()).add(id);
            units.forEach((name, methods) -> QUEUE.add(new Unit(type, methods, name.matches(STATIC_COUNTERS) ? Set.of("counters") : locks)));
        } catch (ClassNotFoundException | RuntimeException | LinkageError error) {
            record("unloadable", type, Map.of("note", root(error).toString()));
        }
    }

    private static Set<String> strings(JsonNode array) {
        Set<String> found = new HashSet<>();
        array.forEach(item -> found.add(item.asText()));
        return found;
    }

    private static String method(TestIdentifier id) {
        return id.getSource().orElse(null) instanceof MethodSource source ? source.getMethodName() : null;
    }

    /** Starts the first queued unit whose JVM-wide resources are free, and returns whether there was one. */
    private static boolean startNext() {
        for (Unit unit : QUEUE) {
            if (!LANES.values().stream().allMatch(other -> Collections.disjoint(other.locks, unit.locks))) continue;
            QUEUE.remove(unit);
            Lane lane = new Lane(unit.locks);
            Thread thread = new Thread(() -> run(lane, unit), "lane");
            LANES.put(thread, lane);
            thread.start();
            return true;
        }
        return false;
    }

    /** Interrupts a test that is over its time, then kills its brokers, and in the end leaves its unit unfinished. */
    private static void watch(Thread thread, Lane lane) {
        long over = System.currentTimeMillis() - lane.lastEventMs - 1000 * plan.get("timeout_s").asLong();
        if (over > 0 && !lane.timedOut) {
            lane.timedOut = true;
            thread.interrupt();
        }
        if (over > 10_000) lane.nodes.forEach(Node::kill);
        if (over > 15_000) thread.interrupt();
        if (over > 45_000) {
            lane.abandoned = true;
            CONSOLE.println("stuck in " + Arrays.stream(thread.getStackTrace()).filter(frame -> frame.getClassName().contains("Test")).toList());
        }
        if (lane.abandoned || !thread.isAlive()) LANES.remove(thread);
    }

    private static void run(Lane lane, Unit unit) {
        Lane.CURRENT.set(lane);
        record("started", unit.type, Map.of("methods", unit.names()));
        TestExecutionListener listener = new TestExecutionListener() {
            @Override
            public void executionStarted(TestIdentifier id) {
                if (lane.timedOut) report(lane, unit, id, "timeout", "before the test began", null);
                lane.lastEventMs = System.currentTimeMillis();
                lane.timedOut = false;
                if (id.isTest() && unit.methods.size() == 1 && lane.nodes.isEmpty()) lane.keyPairs.set(0);
            }

            @Override
            public void executionSkipped(TestIdentifier id, String reason) {
                if (!reason.equals(OneClusterType.REASON)) report(lane, unit, id, "skipped", "disabled by Kafka", null);
            }

            @Override
            public void executionFinished(TestIdentifier id, TestExecutionResult result) {
                Throwable error = result.getThrowable().orElse(null);
                if (lane.timedOut) report(lane, unit, id, "timeout", "", error);
                else if (NeedsJvmBroker.reason(error) != null) report(lane, unit, id, "skipped", "needs " + NeedsJvmBroker.reason(error), null);
                else if (result.getStatus() == TestExecutionResult.Status.ABORTED) report(lane, unit, id, "skipped", "an assumption does not hold", error);
                else if (error != null) report(lane, unit, id, "failed", "", error);
                else if (id.isTest()) report(lane, unit, id, lane.hasCluster ? "passed" : "offline", "", null);
                lane.lastEventMs = System.currentTimeMillis();
                lane.timedOut = false;
                Thread.interrupted();
                if (unit.methods.size() == 1) for (Node node : lane.nodes) if (!node.isAlive()) discard(unit, node);
            }
        };
        try {
            launcher().execute(request().selectors(unit.methods.stream().map(id -> DiscoverySelectors.selectUniqueId(id.getUniqueId())).toList()).build(), listener);
            if (!lane.abandoned) record("finished", unit.type, Map.of("methods", unit.names()));
        } finally {
            Thread.interrupted();
            lane.nodes.forEach(node -> discard(unit, node));
        }
    }

    /** Keeps the errors that a node has logged, even in a test that passed. */
    private static void discard(Unit unit, Node node) {
        String log = node.log();
        if (log.contains("Traceback") || log.contains("ERROR") || log.contains("CRITICAL"))
            append("broker-errors.log", "=== " + unit.type + "." + unit.names().get(0) + " node " + node.config.nodeId() + "\n" + log);
        try {
            node.discard();
        } catch (IOException error) {
            error.printStackTrace();
        }
    }

    /** Records the outcome of a test. The outcome of a class's setup or teardown applies to every method of the unit. */
    private static void report(Lane lane, Unit unit, TestIdentifier id, String status, String note, Throwable error) {
        String last = id.getUniqueIdObject().getLastSegment().getValue(), variant = last.startsWith("#") ? last : "";
        double seconds = (System.currentTimeMillis() - lane.lastEventMs) / 1000.0;
        List<String> methods = method(id) == null ? unit.names() : List.of(method(id));
        if (error != null) {
            List<String> plugins = lane.nodes.stream().flatMap(node -> node.plugins.stream()).distinct().toList();
            note += summary(error) + (plugins.isEmpty() ? "" : " (Java plugins: " + String.join(", ", plugins) + ")");
            StringWriter text = new StringWriter();
            error.printStackTrace(new PrintWriter(text));
            StringBuilder log = new StringBuilder(text.toString().replaceAll("(?m)^\\s*at (org.junit|java.base|jdk).*\n", ""));
            for (Node node : lane.nodes) log.append("=== node " + node.config.nodeId() + "\n" + node.read("server.properties") + node.log());
            append("logs/" + unit.type + "." + methods.get(0) + variant + ".txt", log.toString());
        }
        record("result", unit.type, Map.of("methods", methods, "variant", variant, "status", status, "note", note, "seconds", seconds));
        for (String method : methods) CONSOLE.printf("%s %s.%s%s (%.1f s)%n", status, unit.type, method, variant, seconds);
    }

    private static String summary(Throwable error) {
        String lines = String.join("<", Arrays.stream(error.getStackTrace()).filter(frame -> frame.getClassName().matches(".*kafka.*Test(\\$.*)?"))
            .map(frame -> "" + frame.getLineNumber()).distinct().limit(3).toList());
        String text = (error + (root(error) == error ? "" : " <- " + root(error))).replaceAll("\\s+", " ").replaceAll("\\b(org|java)\\.[a-z0-9.]+", "");
        return "@" + lines + " " + text.substring(0, Math.min(text.length(), 4000));
    }

    private static Throwable root(Throwable error) {
        return error.getCause() == null ? error : root(error.getCause());
    }

    private static void record(String event, String type, Map<String, Object> fields) {
        Map<String, Object> all = new TreeMap<>(fields);
        all.putAll(Map.of("event", event, "class", type));
        append("journal.jsonl", JSON.valueToTree(all) + "\n");
    }

    private static synchronized void append(String file, String text) {
        try (OutputStream out = new FileOutputStream(OUT.resolve(file).toFile(), true)) {
            out.write(text.getBytes(java.nio.charset.StandardCharsets.UTF_8));
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
    }
}

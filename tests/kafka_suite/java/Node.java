package harness;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.*;
import java.net.*;
import java.nio.file.*;
import java.util.*;
import java.util.concurrent.*;
import java.util.stream.Collectors;
import kafka.server.*;
import org.apache.kafka.common.Endpoint;
import org.apache.kafka.common.config.types.Password;
import org.apache.kafka.common.network.ListenerName;
import org.apache.kafka.common.requests.*;
import org.apache.kafka.common.security.auth.*;
import org.apache.kafka.metadata.BrokerState;
import org.apache.kafka.metadata.util.BatchFileWriter;

/** A Blumfeld process that stands in for a BrokerServer, a ControllerServer or both, with their config and directories. */
final class Node {
    private static final Map<SharedServer, Node> ALL = new ConcurrentHashMap<>();
    private static final ObjectMapper JSON = new ObjectMapper();
    private static final String HARNESS = "HARNESS";
    private static final String HARNESS_LOGIN = "org.apache.kafka.common.security.plain.PlainLoginModule required"
        + " username=\"harness\" password=\"harness\" user_harness=\"harness\";";
    /** Controller ports that the harness has switched from plaintext to the harness's login. */
    static final Set<Integer> HARNESS_CONTROLLERS = ConcurrentHashMap.newKeySet();

    final SharedServer shared;
    final KafkaConfig config;
    final Lane lane = Lane.current();
    final Internals internals = new Internals(this);
    volatile boolean closing;
    /** The properties that name Java classes of the test, which Blumfeld cannot load. */
    final Set<String> plugins = new ConcurrentSkipListSet<>();
    private final Map<String, Integer> ports = new ConcurrentHashMap<>();
    private final List<Closeable> relays = new CopyOnWriteArrayList<>();
    private volatile ControllerServer controller;
    private volatile NodeProcess process;
    private volatile JsonNode ready;
    private volatile boolean brokerUp, controllerUp, servesClients;
    private volatile int probePort;
    private volatile String probeLogin, refusal;
    private volatile Path directory;

    private Node(SharedServer shared) {
        this.shared = shared;
        this.config = shared.brokerConfig();
        lane.nodes.add(this);
    }

    static Node of(SharedServer shared) {
        return ALL.computeIfAbsent(shared, Node::new);
    }

    Object asBroker(String method, Object[] arguments) throws Exception {
        switch (method) {
            case "startup": startBroker(); return null;
            case "shutdown": stopBroker(); return null;
            case "awaitShutdown": synchronized (this) { return null; }
            case "isShutdown": return !brokerUp;
            case "brokerState": return brokerUp && isAlive() ? BrokerState.RUNNING : directory == null ? BrokerState.NOT_RUNNING : BrokerState.SHUTTING_DOWN;
            case "boundPort": return port((ListenerName) arguments[0]);
            default: return internals.part(method);
        }
    }

    Object asController(ControllerServer server, String method) throws Exception {
        controller = server;
        switch (method) {
            case "startup":
                startController();
                server.socketServerFirstBoundPortFuture().complete(ports.get(config.controllerListenerNames().get(0).toUpperCase(Locale.ROOT)));
                return null;
            case "shutdown": stopController(); return null;
            case "awaitShutdown": synchronized (this) { return null; }
            default: return internals.part(method);
        }
    }

    int port(ListenerName listener) {
        Integer port = ports.get(listener.value().toUpperCase(Locale.ROOT));
        if (port == null) throw new org.apache.kafka.common.KafkaException("Node " + config.nodeId() + " has no port for " + listener);
        return port;
    }

    boolean isAlive() {
        NodeProcess running = process;
        return ready != null && running != null && running.isAlive();
    }

    private boolean has(String role) {
        return config.getList("process.roles").contains(role);
    }

    private synchronized void startBroker() throws Exception {
        if (!servesClients) start(true);
        brokerUp = true;
    }

    private synchronized void startController() throws Exception {
        if (process == null) start(has("broker"));
        controllerUp = true;
    }

    /** A combined node goes on as a controller, in a new process. */
    private synchronized void stopBroker() throws Exception {
        brokerUp = false;
        if (!servesClients) return;
        stop();
        if (controllerUp && !closing) start(false);
    }

    private synchronized void stopController() throws Exception {
        controllerUp = false;
        stop();
    }

    private void start(boolean asBroker) throws Exception {
        stop();
        lane.hasCluster = true;
        if (controller != null && directory == null) { // tests pass their feature levels in memory
            if (controller.bootstrapMetadata().metadataVersion().featureLevel() < 17) throw refuse("metadata.version before 3.7-IV2");
            Path checkpoint = Path.of(config.metadataLogDir(), "bootstrap.checkpoint");
            Files.deleteIfExists(checkpoint);
            try (BatchFileWriter writer = BatchFileWriter.open(checkpoint)) {
                writer.append(controller.bootstrapMetadata().records());
            }
        }
        if (directory == null) directory = Files.createTempDirectory("node" + config.nodeId() + "-");
        Path file = directory.resolve("server.properties"), readyFile = directory.resolve("ready.json");
        Properties properties = properties(asBroker);
        try (Writer out = Files.newBufferedWriter(file)) {
            properties.store(out, null);
        }
        Files.deleteIfExists(readyFile);
        process = new NodeProcess(directory, lane.jaasFile == null ? "" : "-D" + Lane.JAAS_FILE + "=" + lane.jaasFile);
        servesClients = asBroker;
        while (!Files.exists(readyFile)) {
            for (Node other : lane.nodes) {
                if (other.refusal == null) continue;
                kill();
                throw new NeedsJvmBroker(other.refusal);
            }
            if (process.waitFor(20)) {
                stop();
                List<String> lines = log().strip().lines().toList();
                String cause = String.join(" | ", lines.subList(Math.max(0, lines.size() - 2), lines.size()));
                for (String plugin : plugins) if (cause.contains(plugin)) throw refuse("Java plugin " + plugin);
                throw new RuntimeException("Blumfeld did not start: " + cause);
            }
        }
        ready = JSON.readTree(readyFile.toFile());
    }

    /** Ends the test. The other nodes of its cluster would otherwise wait for this one. */
    private NeedsJvmBroker refuse(String reason) {
        refusal = reason;
        return new NeedsJvmBroker(reason);
    }

    private void stop() throws Exception {
        if (process == null) return;
        if (closing && has("broker")) kill(); // combined nodes that stop together have no quorum left for a clean shutdown
        if (ready != null) internals.metadata.refresh();
        process.terminate();
        boolean interrupted = Thread.interrupted();
        if (!process.waitFor(45_000)) {
            Files.writeString(directory.resolve("log"), "ERROR (harness) no exit 45 s after SIGTERM\n", StandardOpenOption.APPEND);
            kill();
        }
        if (interrupted) Thread.currentThread().interrupt();
        for (Closeable relay : relays) relay.close();
        relays.clear();
        ready = null;
        process = null;
        servesClients = false;
    }

    void kill() {
        NodeProcess running = process;
        if (running != null) running.kill();
    }

    /** Ends the process and removes the harness's files. */
    void discard() throws IOException {
        kill();
        for (Closeable relay : relays) relay.close();
        ALL.remove(shared);
        lane.nodes.remove(this);
        if (directory != null) org.apache.kafka.common.utils.Utils.delete(directory.toFile());
    }

    String log() {
        return read("log");
    }

    String read(String name) {
        try {
            return directory == null ? "" : Files.readString(directory.resolve(name));
        } catch (IOException missing) {
            return "";
        }
    }

    /** The test's server properties, with real ports and with access for the harness. */
    private Properties properties(boolean asBroker) throws Exception {
        Map<String, String> settings = new TreeMap<>();
        config.originals().forEach((name, value) -> { if (value != null) settings.put(name, text(value)); });
        settings.keySet().removeIf(name -> name.startsWith("unstable."));
        settings.put("blumfeld.control.port", "0");
        if (!asBroker) settings.put("process.roles", "controller");
        // Two differences that would otherwise hide all others: Blumfeld ignores metadata.log.dir unless log.dirs is
        // set too, and it does not make relative log directories absolute.
        if (settings.containsKey("log.dirs"))
            settings.put("log.dirs", config.logDirs().stream().map(dir -> new File(dir).getAbsolutePath()).collect(Collectors.joining(",")));
        else if (!settings.containsKey("log.dir")) settings.put("log.dirs", config.metadataLogDir());
        if (settings.getOrDefault("principal.builder.class", "").endsWith("ReturningAuthorized")) { // its authorizer allows this user everything
            settings.put("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer");
            settings.put("super.users", "User:ANONYMOUS");
        }

        List<Endpoint> ends = scala.jdk.javaapi.CollectionConverters.asJava(config.listeners()).stream()
            .filter(end -> asBroker || isControllers(end)).toList();
        boolean authorizes = !settings.getOrDefault("authorizer.class.name", "").isEmpty();
        boolean relayed = ends.stream().anyMatch(end -> principalBuilder(end.listener()).getName().contains("Test"))
            && ends.stream().allMatch(end -> end.securityProtocol() == SecurityProtocol.PLAINTEXT);
        if (relayed) settings.keySet().removeIf(name -> name.endsWith("principal.builder.class"));
        settings.forEach((name, value) -> {
            if (name.matches(".*(class|class.name|reporters|assignors|providers)") && value.matches(".*(\\$|Test|Mock|Custom|NoOp|RackAwareAssignor).*"))
                plugins.add(name);
            if (name.matches(".*sasl.*mechanism.*") && value.matches(".*(GSSAPI|DIGEST).*")) throw refuse("Kerberos");
            if (name.equals("remote.log.storage.system.enable") && value.equals("true")) throw refuse("tiered storage");
        });

        Map<String, String> protocols = new LinkedHashMap<>();
        config.effectiveListenerSecurityProtocolMap().forEach((name, protocol) -> protocols.put(name.value(), protocol.name));
        List<String> listeners = new ArrayList<>(), advertised = new ArrayList<>();
        probePort = 0;
        probeLogin = null;
        for (Endpoint end : ends) {
            String name = end.listener();
            int port = end.port() != 0 ? end.port() : shared.socketFactory() instanceof Ports kept ? kept.of(name) : Ports.next();
            int bound = port;
            ports.put(name, port);
            if (relayed && isControllers(end)) {
                HARNESS_CONTROLLERS.add(port);
                requireHarnessLogin(name, settings, protocols);
                useProbe(port);
            } else if (relayed) {
                bound = Ports.next();
                protocols.put(name, "SASL_PLAINTEXT");
                settings.put(prefix(name) + "sasl.enabled.mechanisms", "OAUTHBEARER");
                settings.put(prefix(name) + "oauthbearer.sasl.jaas.config",
                    "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required unsecuredLoginStringClaim_sub=\"harness\";");
                relays.add(Wire.relay(port, bound, () -> user(name)));
            } else {
                HARNESS_CONTROLLERS.remove(port);
                if (probePort == 0 && !authorizes && end.securityProtocol() == SecurityProtocol.PLAINTEXT && isControllers(end) != asBroker) probePort = port;
            }
            listeners.add(name + "://" + Objects.requireNonNullElse(end.host(), "") + ":" + bound);
        }
        List<Endpoint> announced = new ArrayList<>();
        if (asBroker) announced.addAll(scala.jdk.javaapi.CollectionConverters.asJava(config.effectiveAdvertisedBrokerListeners()));
        if (has("controller") && settings.containsKey("advertised.listeners"))
            announced.addAll(scala.jdk.javaapi.CollectionConverters.asJava(config.effectiveAdvertisedControllerListeners()));
        for (Endpoint end : announced)
            advertised.add(end.listener() + "://" + Objects.requireNonNullElse(end.host(), "localhost") + ":" + (end.port() != 0 ? end.port() : ports.get(end.listener())));

        if (probePort == 0 || relayed && asBroker) { // one more listener, on which the harness is a super user
            useProbe(Ports.next());
            requireHarnessLogin(HARNESS, settings, protocols);
            listeners.add(HARNESS + "://localhost:" + probePort);
            if (asBroker) advertised.add(HARNESS + "://localhost:" + probePort);
            else settings.merge("controller.listener.names", HARNESS, (known, added) -> known.replaceAll(",$", "") + "," + added);
        }
        if (relayed && asBroker) {
            settings.remove("security.inter.broker.protocol");
            settings.put("inter.broker.listener.name", HARNESS);
            settings.put("sasl.mechanism.inter.broker.protocol", "PLAIN");
        }
        if (authorizes) settings.merge("super.users", "User:harness", (known, added) -> known + ";" + added);

        Map<Integer, InetSocketAddress> voters = shared.controllerQuorumVotersFuture().getNow(null);
        if (voters == null) voters = Map.of(config.nodeId(), new InetSocketAddress("localhost", ports.get(ends.get(0).listener())));
        if (settings.getOrDefault("controller.quorum.voters", "").endsWith(":0"))
            settings.put("controller.quorum.voters", voters.entrySet().stream()
                .map(voter -> voter.getKey() + "@localhost:" + voter.getValue().getPort()).collect(Collectors.joining(",")));
        boolean startsWithController = shared.socketFactory() instanceof Ports; // which may not have chosen its login yet
        if (relayed && startsWithController || voters.values().stream().anyMatch(address -> HARNESS_CONTROLLERS.contains(address.getPort()))) {
            requireHarnessLogin(config.controllerListenerNames().get(0), settings, protocols);
            settings.put("sasl.mechanism.controller.protocol", "PLAIN");
        }
        settings.put("listeners", String.join(",", listeners));
        settings.remove("advertised.listeners");
        if (!advertised.isEmpty()) settings.put("advertised.listeners", String.join(",", advertised));
        settings.put("listener.security.protocol.map",
            protocols.entrySet().stream().map(entry -> entry.getKey() + ":" + entry.getValue()).collect(Collectors.joining(",")));
        Properties properties = new Properties();
        properties.putAll(settings);
        return properties;
    }

    private boolean isControllers(Endpoint end) {
        return config.controllerListenerNames().stream().anyMatch(end.listener()::equalsIgnoreCase);
    }

    private void useProbe(int port) {
        probePort = port;
        probeLogin = "\0harness\0harness";
    }

    private static void requireHarnessLogin(String listener, Map<String, String> settings, Map<String, String> protocols) {
        protocols.put(listener, "SASL_PLAINTEXT");
        settings.put(prefix(listener) + "sasl.enabled.mechanisms", "PLAIN");
        settings.put(prefix(listener) + "plain.sasl.jaas.config", HARNESS_LOGIN);
    }

    private static String prefix(String listener) {
        return "listener.name." + listener.toLowerCase(Locale.ROOT) + ".";
    }

    private Class<?> principalBuilder(String listener) {
        return (Class<?>) config.valuesWithPrefixOverride(prefix(listener)).get("principal.builder.class");
    }

    private String user(String listener) {
        try {
            KafkaPrincipal principal = ((KafkaPrincipalBuilder) principalBuilder(listener).getConstructor().newInstance())
                .build(new PlaintextAuthenticationContext(InetAddress.getLoopbackAddress(), listener));
            if (principal.getClass() != KafkaPrincipal.class || !principal.getPrincipalType().equals(KafkaPrincipal.USER_TYPE))
                plugins.add("principal.builder.class");
            return principal.getName();
        } catch (ReflectiveOperationException | RuntimeException error) {
            plugins.add("principal.builder.class");
            throw new IllegalStateException(error);
        }
    }

    private static String text(Object value) {
        if (value instanceof Password password) return password.value();
        if (value instanceof Class<?> type) return type.getName();
        if (value instanceof Collection<?> items) return items.stream().map(Node::text).collect(Collectors.joining(","));
        return value.toString();
    }

    /** Sends one request as a user who is allowed everything. */
    <T extends AbstractResponse> T ask(AbstractRequest request) {
        try (Wire wire = new Wire(probePort)) {
            boolean anonymous = probeLogin == null || request instanceof ApiVersionsRequest;
            return (anonymous ? wire : wire.login("PLAIN", probeLogin)).ask(request);
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
    }

    /** Reads an endpoint of the node's control port. The result is empty if the node is down. */
    JsonNode control(String path) {
        try {
            String url = ready.get("control").get(String.valueOf(config.nodeId())).asText();
            HttpURLConnection connection = (HttpURLConnection) URI.create(url + path).toURL().openConnection(Proxy.NO_PROXY);
            connection.setRequestProperty("Connection", "close");
            connection.setReadTimeout(30_000);
            try (InputStream in = connection.getInputStream()) {
                return JSON.readTree(in);
            }
        } catch (IOException | NullPointerException down) {
            return JSON.missingNode();
        }
    }
}

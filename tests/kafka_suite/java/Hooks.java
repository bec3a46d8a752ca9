package harness;

import java.lang.reflect.Field;
import java.util.*;
import javax.security.auth.login.Configuration;
import kafka.server.*;
import org.apache.kafka.common.*;
import org.apache.kafka.common.message.ShareFetchRequestData;
import org.apache.kafka.common.requests.*;
import org.apache.kafka.server.common.MetadataVersion;
import org.junit.platform.commons.support.ReflectionSupport;

/** The replacements for the methods that {@link Agent} intercepts. */
public final class Hooks {
    /** The result that lets the original method run. */
    public static final Object PASS = new Object();
    /** True if the tests run on Kafka's own in-process servers, for comparison. */
    static final boolean BASELINE = Boolean.getBoolean("harness.baseline");
    private static final Map<Integer, java.security.KeyPair> KEY_PAIRS = new java.util.concurrent.ConcurrentHashMap<>();
    private static final Map<Object, Map<Integer, Ports>> PREBOUND = Collections.synchronizedMap(new WeakHashMap<>());

    public static Object call(String type, String method, Object self, Object[] arguments) throws Exception {
        switch (type) {
            case "MetadataVersion": // tests default to a version that no released broker supports
                return MetadataVersion.LATEST_PRODUCTION == null ? PASS : MetadataVersion.LATEST_PRODUCTION;
            case "ApiMessageType": // and to API versions that no released broker offers
                return (Boolean) arguments[0] ? ((org.apache.kafka.common.message.ApiMessageType) self).highestSupportedVersion(false) : PASS;
            case "ClusterConfig":
                return ((MetadataVersion) field(self, "metadataVersion")).isProduction() ? PASS : MetadataVersion.LATEST_PRODUCTION;
            case "WorkerConfig": // scanning all test jars for Connect plugins takes minutes
                return org.apache.kafka.connect.runtime.isolation.PluginDiscoveryMode.SERVICE_LOAD;
            case "SaslSetup":
                throw new NeedsJvmBroker("Kerberos");
            case "SslManager": // the test kit signs certificates for every cluster, but few clusters use them
                return calledBy("KafkaClusterTestKit$Builder") ? lazySslConfig(self) : PASS;
            case "Exit":
                return exitProcedure(Lane.current(), method, arguments);
            case "TestSslUtils": // generating RSA keys took most of the JVM's time; the keys of one test still differ
                return arguments[0].equals("RSA") ? KEY_PAIRS.computeIfAbsent(Lane.current().keyPairs.getAndIncrement() % 24, any -> newKeyPair()) : PASS;
            case "QuorumTestHarness$", "TestUtils$", "TestUtils", "ServerTestUtils", "ClusterTestExtensions":
                return null; // checks for leaked threads, which would see the tests of other lanes
            default:
        }
        if (BASELINE) {
            if (method.equals("startup")) Lane.current().hasCluster = true;
            return PASS;
        }
        switch (type) {
            case "BrokerServer":
                return method.equals("sharedServer") ? PASS : Node.of(((BrokerServer) self).sharedServer()).asBroker(method, arguments);
            case "ControllerServer":
                if (method.matches("sharedServer|socketServerFirstBoundPortFuture")) return PASS;
                return Node.of(((ControllerServer) self).sharedServer()).asController((ControllerServer) self, method);
            case "SharedServer":
                return Node.of((SharedServer) self).internals.part(method);
            case "ShareFetchAcknowledgeRequestTest":
                return openShareSession((Uuid) arguments[0], (String) arguments[1], (List<?>) arguments[2], (java.net.Socket) arguments[3]);
            case "UncleanLeaderElectionTest":
                return Lane.current().nodes.stream().mapToLong(node -> node.internals.metadata.uncleanElections()).max().orElseThrow();
            case "EndToEndAuthorizationTest": // a last check of JVM metrics
                return null;
            case "KafkaClusterTestKit":
                for (Object controller : ((Map<?, ?>) field(self, "controllers")).values())
                    Node.of(((ControllerServer) controller).sharedServer()).closing = true;
                return PASS;
            case "PreboundSocketFactoryManager":
                Ports ports = PREBOUND.computeIfAbsent(self, any -> new java.util.concurrent.ConcurrentHashMap<>())
                    .computeIfAbsent((Integer) arguments[0], any -> new Ports());
                return arguments.length == 1 ? ports : ports.of((String) arguments[1]);
            case "KafkaYammerMetrics":
                String caller = StackWalker.getInstance().walk(frames -> frames.skip(2).findFirst()).orElseThrow().getClassName();
                if (caller.contains("Test")) throw new NeedsJvmBroker("JVM metrics");
                return PASS;
            default:
                return PASS;
        }
    }

    /** Replaces a helper that waits until ShareFetch lists partitions without records, which Blumfeld documents that it omits. */
    private static Object openShareSession(Uuid member, String group, List<?> partitions, java.net.Socket socket) throws Exception {
        var data = new ShareFetchRequestData().setGroupId(group).setMemberId(member.toString()).setMaxWaitMs(500).setMaxRecords(500).setBatchSize(500);
        for (Object item : partitions) {
            TopicIdPartition partition = (TopicIdPartition) item;
            if (data.topics().find(partition.topicId()) == null) data.topics().add(new ShareFetchRequestData.FetchTopic().setTopicId(partition.topicId()));
            data.topics().find(partition.topicId()).partitions().add(new ShareFetchRequestData.FetchPartition().setPartitionIndex(partition.partition()));
        }
        for (int times = 0; times < 3; times++) { // long enough for the start offsets to be stored
            ShareFetchResponse response = org.apache.kafka.server.IntegrationTestUtils.sendAndReceive(new ShareFetchRequest.Builder(data).build(), socket);
            org.junit.jupiter.api.Assertions.assertEquals(0, response.data().errorCode());
        }
        return null;
    }

    /** Keeps Kafka's exit procedure per lane. Its interface is in a different package in each release. */
    private static Object exitProcedure(Lane lane, String method, Object[] arguments) throws Exception {
        Object procedure = lane.exit;
        if (!method.equals("exit")) lane.exit = arguments.length == 0 ? null : arguments[0];
        else if (procedure == null || arguments.length == 1) return PASS;
        else {
            try {
                procedure.getClass().getInterfaces()[0].getMethod("execute", int.class, String.class).invoke(procedure, arguments);
            } catch (java.lang.reflect.InvocationTargetException error) {
                if (error.getCause() instanceof Error cause) throw cause;
                throw (Exception) error.getCause();
            }
        }
        return null;
    }

    private static boolean calledBy(String type) {
        return StackWalker.getInstance().walk(frames -> frames.skip(3).findFirst()).orElseThrow().getClassName().endsWith(type);
    }

    private static Map<String, Object> lazySslConfig(Object manager) {
        return new AbstractMap<>() {
            private Map<String, Object> config;

            @Override
            @SuppressWarnings("unchecked")
            public Set<Entry<String, Object>> entrySet() {
                if (config == null) config = (Map<String, Object>) ReflectionSupport.invokeMethod(
                    ReflectionSupport.findMethod(manager.getClass(), "createSslConfig").orElseThrow(), manager);
                return config.entrySet();
            }
        };
    }

    private static java.security.KeyPair newKeyPair() {
        try {
            var generator = java.security.KeyPairGenerator.getInstance("RSA");
            generator.initialize(2048);
            return generator.generateKeyPair();
        } catch (java.security.GeneralSecurityException error) {
            throw new IllegalStateException(error);
        }
    }

    private static Object field(Object self, String name) throws ReflectiveOperationException {
        Field field = self.getClass().getDeclaredField(name);
        field.setAccessible(true);
        return field.get(self);
    }

    public static void setOut(java.io.PrintStream stream) {
        Lane.current().out = stream == System.out ? null : stream;
    }

    public static void setErr(java.io.PrintStream stream) {
        Lane.current().err = stream == System.err ? null : stream;
    }

    public static void exit(int code) {
        throw new IllegalStateException("The test called exit(" + code + ")");
    }

    public static void halt(Runtime runtime, int code) {
        exit(code);
    }

    public static String setProperty(String name, String value) {
        if (!name.equals(Lane.JAAS_FILE)) return value == null ? System.clearProperty(name) : System.setProperty(name, value);
        Lane.current().jaasFile = value;
        return null;
    }

    public static String clearProperty(String name) {
        return setProperty(name, null);
    }

    public static void setConfiguration(Configuration configuration) {
        Lane.current().jaas = configuration == Lane.JAAS ? null : configuration;
    }

    /** Replaces a static cache of LoginManager, through which lanes would share their logins. */
    public static Map<Object, Object> logins(String cache) {
        return Lane.current().logins.computeIfAbsent(cache, any -> new HashMap<>());
    }
}

package harness;

import java.lang.instrument.ClassFileTransformer;
import java.lang.instrument.Instrumentation;
import java.security.ProtectionDomain;
import java.util.Map;
import java.util.Set;
import java.util.regex.Pattern;
import org.objectweb.asm.*;
import org.objectweb.asm.commons.GeneratorAdapter;
import org.objectweb.asm.commons.Method;
import org.objectweb.asm.tree.*;

/** Rewrites Kafka's classes as they load, so that the listed methods ask {@link Hooks} first. */
public final class Agent implements ClassFileTransformer {
    /** Every SASL test asks this class for a default config. Its other methods need libraries that are not fetched. */
    private static final String KERBEROS = "kafka/security/minikdc/MiniKdc";
    private static final String NOT_LOGGING = "(?!.*\\$|log(ger.*|Ident|Context)|msgWith.*|trace|debug|info|warn|error|fatal|is.*Enabled)\\w+";
    private static final String EXITS = "exit|(re)?setExitProcedure";
    /** Methods to intercept, as a regular expression per class. */
    private static final Map<String, String> HOOKED = Map.ofEntries(
        Map.entry("kafka/server/BrokerServer", NOT_LOGGING),
        Map.entry("kafka/server/ControllerServer", NOT_LOGGING),
        Map.entry("kafka/server/SharedServer", "loader|raftManager|snapshotEmitter|brokerMetrics|controllerServerMetrics"),
        Map.entry("kafka/server/QuorumTestHarness$", "verifyNoUnexpectedThreads"),
        Map.entry("kafka/utils/TestUtils$", "assertNoNonDaemonThreads|clearYammerMetrics"),
        Map.entry("org/apache/kafka/server/util/ServerTestUtils", "clearYammerMetrics"),
        Map.entry("org/apache/kafka/test/TestSslUtils", "generateKeyPair"),
        Map.entry("org/apache/kafka/common/utils/Exit", EXITS),
        Map.entry("org/apache/kafka/common/utils/internals/Exit", EXITS),
        Map.entry("org/apache/kafka/connect/runtime/WorkerConfig", "pluginDiscovery"),
        Map.entry("kafka/api/SaslSetup", "initializeKerberos"),
        Map.entry("org/apache/kafka/common/test/SslManager", "createSslConfig"),
        Map.entry("kafka/server/ShareFetchAcknowledgeRequestTest", "sendFirstShareFetchRequest"),
        Map.entry("org/apache/kafka/test/TestUtils", "assertNoLeakedThreadsWithNameAndDaemonStatus"),
        Map.entry("org/apache/kafka/common/test/junit/ClusterTestExtensions", "beforeEach|afterEach"),
        Map.entry("org/apache/kafka/common/test/KafkaClusterTestKit", "close"),
        Map.entry("org/apache/kafka/common/test/PreboundSocketFactoryManager", "getOrCreate.*"),
        Map.entry("org/apache/kafka/common/test/api/ClusterConfig", "metadataVersion"),
        Map.entry("org/apache/kafka/common/message/ApiMessageType", "highestSupportedVersion"),
        Map.entry("org/apache/kafka/server/common/MetadataVersion", "latestTesting"),
        Map.entry("org/apache/kafka/server/UncleanLeaderElectionTest", "getLeaderElectionCount"),
        Map.entry("kafka/api/EndToEndAuthorizationTest", "confirmReauthenticationMetrics"),
        Map.entry(KERBEROS, ""),
        Map.entry("org/apache/kafka/server/metrics/KafkaYammerMetrics", "defaultRegistry"));
    /** Classes whose calls that change the whole JVM go to the method of the same name in {@link Hooks}. */
    private static final Pattern GLOBAL = Pattern.compile("(org/apache/)?kafka/.*(Test.*|Jaas.*|SaslSetup.*|/Exit|/LoginManager)");
    private static final Set<String> GLOBAL_CALLS = Set.of("java/lang/System.exit", "java/lang/Runtime.halt",
        "java/lang/System.setOut", "java/lang/System.setErr", "java/lang/System.setProperty", "java/lang/System.clearProperty",
        "javax/security/auth/login/Configuration.setConfiguration");
    private static final Type HOOKS = Type.getObjectType("harness/Hooks"), OBJECT = Type.getType(Object.class);

    public static void premain(String arguments, Instrumentation instrumentation) {
        instrumentation.addTransformer(new Agent());
    }

    @Override
    public byte[] transform(ClassLoader loader, String name, Class<?> again, ProtectionDomain domain, byte[] bytes) {
        if (name == null) return null;
        boolean global = GLOBAL.matcher(name).matches();
        if (!global && !HOOKED.containsKey(name)) return null;
        ClassNode type = new ClassNode();
        new ClassReader(bytes).accept(type, 0);
        if (name.equals(KERBEROS)) type.methods.removeIf(method -> !method.name.equals("createConfig"));
        for (MethodNode method : type.methods) {
            if (global) redirect(method);
            int ignored = Opcodes.ACC_ABSTRACT | Opcodes.ACC_BRIDGE | (name.endsWith("Test") ? 0 : Opcodes.ACC_PRIVATE);
            boolean plain = (method.access & ignored) == 0;
            if (plain && method.name.matches(HOOKED.getOrDefault(name, ""))) intercept(name, method);
        }
        ClassWriter out = new ClassWriter(ClassWriter.COMPUTE_MAXS);
        type.accept(out);
        return out.toByteArray();
    }

    private static void redirect(MethodNode method) {
        for (AbstractInsnNode step : method.instructions.toArray()) {
            if (step instanceof MethodInsnNode call && GLOBAL_CALLS.contains(call.owner + "." + call.name)) {
                if (call.getOpcode() != Opcodes.INVOKESTATIC) call.desc = "(L" + call.owner + ";" + call.desc.substring(1);
                call.setOpcode(Opcodes.INVOKESTATIC);
                call.owner = HOOKS.getInternalName();
            } else if (step instanceof FieldInsnNode read && read.getOpcode() == Opcodes.GETSTATIC && read.owner.endsWith("/LoginManager")
                && read.name.endsWith("_INSTANCES")) {
                method.instructions.insertBefore(read, new LdcInsnNode(read.name));
                method.instructions.set(read, new MethodInsnNode(Opcodes.INVOKESTATIC, HOOKS.getInternalName(), "logins", "(Ljava/lang/String;)Ljava/util/Map;"));
            }
        }
    }

    /** Prepends: {@code r = Hooks.call(class, method, this, arguments); if (r != Hooks.PASS) return r;} */
    private static void intercept(String owner, MethodNode method) {
        MethodNode head = new MethodNode();
        GeneratorAdapter code = new GeneratorAdapter(head, method.access, method.name, method.desc);
        Label original = code.newLabel();
        code.push(owner.substring(owner.lastIndexOf('/') + 1));
        code.push(method.name);
        if ((method.access & Opcodes.ACC_STATIC) == 0) code.loadThis(); else code.push((String) null);
        code.loadArgArray();
        code.invokeStatic(HOOKS, Method.getMethod("Object call(String, String, Object, Object[])"));
        code.dup();
        code.getStatic(HOOKS, "PASS", OBJECT);
        code.ifCmp(OBJECT, GeneratorAdapter.EQ, original);
        code.unbox(code.getReturnType());
        code.returnValue();
        code.mark(original);
        head.visitFrame(Opcodes.F_SAME1, 0, null, 1, new Object[] {OBJECT.getInternalName()});
        code.pop();
        method.instructions.insert(head.instructions);
    }
}

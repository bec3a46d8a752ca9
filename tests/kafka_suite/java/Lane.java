package harness;

import java.io.*;
import java.util.*;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.Function;
import javax.security.auth.login.*;

/** The state of the tests that one thread is running. Threads that a test starts inherit it, and may outlive the test. */
final class Lane {
    static final InheritableThreadLocal<Lane> CURRENT = new InheritableThreadLocal<>();
    static final String JAAS_FILE = "java.security.auth.login.config";
    /** The JVM's JAAS configuration, which answers from that of the calling thread's lane. */
    static final Configuration JAAS = new Configuration() {
        @Override
        public AppConfigurationEntry[] getAppConfigurationEntry(String name) {
            Lane lane = current();
            if (lane.jaas == null && lane.jaasFile != null) lane.jaas = new com.sun.security.auth.login.ConfigFile(new File(lane.jaasFile).toURI());
            return lane.jaas == null ? null : lane.jaas.getAppConfigurationEntry(name);
        }
    };
    private static final Lane NONE = new Lane(Set.of());

    final List<Node> nodes = new CopyOnWriteArrayList<>();
    final AtomicInteger keyPairs = new AtomicInteger();
    final Set<String> locks;
    volatile boolean hasCluster, timedOut, abandoned;
    /** What the test has set in place of System.out, System.err and Kafka's exit procedure, or null. */
    volatile PrintStream out, err;
    volatile Object exit;
    volatile String jaasFile;
    volatile Configuration jaas;
    final Map<String, Map<Object, Object>> logins = new ConcurrentHashMap<>();
    volatile long lastEventMs = System.currentTimeMillis();

    Lane(Set<String> locks) {
        this.locks = locks;
    }

    /** Returns a stream that writes to the stream of the calling thread's lane, or else to {@code rest}. */
    static PrintStream stream(Function<Lane, PrintStream> own, PrintStream rest) {
        return new PrintStream(new OutputStream() {
            @Override
            public void write(int value) {
                write(new byte[] {(byte) value}, 0, 1);
            }

            @Override
            public void write(byte[] bytes, int start, int length) {
                Objects.requireNonNullElse(own.apply(current()), rest).write(bytes, start, length);
            }
        }) {
            @Override
            public void close() { } // shared by all lanes
        };
    }

    static Lane current() {
        return Objects.requireNonNullElse(CURRENT.get(), NONE);
    }
}

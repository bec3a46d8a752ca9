package harness;

import java.io.*;
import java.util.*;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.Function;

/** The state of the tests that one thread is running. Threads that a test starts inherit it, and may outlive the test. */
final class Lane {
    static final InheritableThreadLocal<Lane> CURRENT = new InheritableThreadLocal<>();
    private static final Lane NONE = new Lane(Set.of());

    final List<Node> nodes = new CopyOnWriteArrayList<>();
    final AtomicInteger keyPairs = new AtomicInteger();
    final Set<String> locks;
    volatile boolean hasCluster, timedOut, abandoned;
    /** What the test has set in place of System.out, System.err and Kafka's exit procedure, or null. */
    volatile PrintStream out, err;
    volatile Object exit;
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

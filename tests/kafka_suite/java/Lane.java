package harness;

import java.util.*;
import java.util.concurrent.CopyOnWriteArrayList;

/** The state of the tests that one thread is running. Threads that a test starts inherit it, and may outlive the test. */
final class Lane {
    static final InheritableThreadLocal<Lane> CURRENT = new InheritableThreadLocal<>();
    private static final Lane NONE = new Lane(Set.of());

    final List<Node> nodes = new CopyOnWriteArrayList<>();
    final java.util.concurrent.atomic.AtomicInteger keyPairs = new java.util.concurrent.atomic.AtomicInteger();
    final Set<String> locks;
    volatile boolean hasCluster, timedOut, abandoned;
    volatile long lastEventMs = System.currentTimeMillis();

    Lane(Set<String> locks) {
        this.locks = locks;
    }

    static Lane current() {
        return Objects.requireNonNullElse(CURRENT.get(), NONE);
    }
}

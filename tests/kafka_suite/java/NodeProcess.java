package harness;

import java.io.*;
import java.net.UnixDomainSocketAddress;
import java.nio.channels.*;
import java.nio.charset.StandardCharsets;
import java.nio.file.Path;
import java.util.Optional;

/** A `blumfeld up` process, which nodes.py forks on request. */
final class NodeProcess {
    private final Optional<ProcessHandle> handle;

    /** Starts a node with the server.properties in {@code directory}, where it also writes its log and ready.json. */
    NodeProcess(Path directory, String kafkaOptions) throws IOException {
        try (SocketChannel channel = SocketChannel.open(UnixDomainSocketAddress.of(System.getProperty("harness.nodes")))) {
            channel.write(StandardCharsets.UTF_8.encode(directory + "\t" + kafkaOptions + "\n"));
            handle = ProcessHandle.of(Long.parseLong(new BufferedReader(Channels.newReader(channel, StandardCharsets.UTF_8)).readLine()));
        }
    }

    boolean isAlive() {
        return handle.filter(ProcessHandle::isAlive).isPresent();
    }

    /** Returns whether the process has exited within the time. */
    boolean waitFor(long timeoutMs) throws InterruptedException {
        for (long end = System.currentTimeMillis() + timeoutMs; isAlive() && System.currentTimeMillis() < end; ) Thread.sleep(20);
        return !isAlive();
    }

    void terminate() {
        handle.ifPresent(ProcessHandle::destroy);
    }

    void kill() {
        handle.ifPresent(ProcessHandle::destroyForcibly);
    }
}

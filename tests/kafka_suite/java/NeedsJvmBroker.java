package harness;

/**
 * Ends a test that uses something that only the JVM broker has. A test is skipped only if this error caused its failure,
 * so no other test or thread can turn a failure into a skip. It is an Error because retry loops catch exceptions.
 */
final class NeedsJvmBroker extends Error {
    NeedsJvmBroker(String reason) {
        super(reason);
    }

    /** Returns the reason if {@code error} or one of its causes is of this class, and otherwise null. */
    static String reason(Throwable error) {
        return error == null ? null : error instanceof NeedsJvmBroker ? error.getMessage() : reason(error.getCause());
    }
}

import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.lang.reflect.Proxy;
import java.nio.ByteBuffer;
import java.util.HexFormat;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.compress.Compression;
import org.apache.kafka.common.protocol.Errors;
import org.apache.kafka.common.record.TimestampType;
import org.apache.kafka.common.record.internal.MemoryRecords;
import org.apache.kafka.common.utils.internals.BufferSupplier;
import org.apache.kafka.common.utils.internals.PrimitiveRef;
import org.apache.kafka.common.utils.Time;
import org.apache.kafka.storage.internals.log.AppendOrigin;
import org.apache.kafka.storage.internals.log.LogValidator;
import org.xerial.snappy.SnappyError;

/** Reads one batch in hex per line. Prints the error code of Kafka's LogValidator, and whether a consumer reads it. */
public class Framings {
    public static void main(String[] arguments) throws Exception {
        var input = new BufferedReader(new InputStreamReader(System.in));
        for (String line; (line = input.readLine()) != null; ) {
            System.out.println(validate(records(line)) + " " + isReadable(records(line)));
        }
    }

    static MemoryRecords records(String hex) {
        return MemoryRecords.readableRecords(ByteBuffer.wrap(HexFormat.of().parseHex(hex)));
    }

    static Errors validate(MemoryRecords records) {
        var codec = records.firstBatch().compressionType();
        var metrics = (LogValidator.MetricsRecorder) Proxy.newProxyInstance(
            Framings.class.getClassLoader(), new Class<?>[] {LogValidator.MetricsRecorder.class}, (p, m, a) -> null);
        try {
            new LogValidator(records, new TopicPartition("orders", 0), Time.SYSTEM, codec, Compression.of(codec).build(),
                    false, (byte) 2, TimestampType.CREATE_TIME, Long.MAX_VALUE, Long.MAX_VALUE, 0, AppendOrigin.CLIENT)
                .validateMessagesAndAssignOffsets(PrimitiveRef.ofLong(0), metrics, BufferSupplier.create());
            return Errors.NONE;
        } catch (RuntimeException | SnappyError error) {
            return Errors.forException(error);
        }
    }

    static boolean isReadable(MemoryRecords records) {
        try (var iterator = records.firstBatch().streamingIterator(BufferSupplier.create())) {
            iterator.forEachRemaining(record -> { });
            return true;
        } catch (RuntimeException | SnappyError error) {
            return false;
        }
    }
}

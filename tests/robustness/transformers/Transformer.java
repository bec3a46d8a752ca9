import java.io.IOException;
import java.io.PrintStream;
import java.time.Duration;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.Set;
import java.util.stream.Collectors;
import java.util.stream.IntStream;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.TimeoutException;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * The processors of `__main__.py` with the Java client and the same output. Uses KIP-890 if the cluster supports it.
 * Arguments: SERVERS SOURCE TARGET PARTITIONS ABANDONED NAME:LIVES:TRANSACTIONS …
 */
public class Transformer {
    private static final int[] SIZES = {1, 1, 1, 2, 5};
    private static final double ABORTED = 0.15;
    private static final int TIMEOUT_MS = 5000;
    private static final PrintStream TOLD = System.out;

    static {
        System.setOut(System.err); // Keeps the client's log off standard output.
    }

    private final String name;
    private final String servers;
    private final String target;
    private final int partitions;
    private final double abandoned;
    private final Set<TopicPartition> places;
    private final KafkaConsumer<String, String> consumer;
    private final ArrayDeque<ConsumerRecord<String, String>> fetched = new ArrayDeque<>();
    private final Random chance;
    private KafkaProducer<String, String> producer;
    private int lives;
    private int number;

    private Transformer(String[] arguments, String[] known) {
        name = known[0];
        servers = arguments[0];
        target = arguments[2];
        partitions = Integer.parseInt(arguments[3]);
        abandoned = Double.parseDouble(arguments[4]);
        lives = Integer.parseInt(known[1]);
        number = Integer.parseInt(known[2]);
        chance = new Random(number);
        places = IntStream.range(0, partitions).mapToObj(i -> new TopicPartition(arguments[1], i)).collect(Collectors.toSet());
        consumer = new KafkaConsumer<>(Map.of(
            "bootstrap.servers", servers,
            "group.id", name,
            "isolation.level", "read_committed",
            "enable.auto.commit", false,
            "max.partition.fetch.bytes", 10_000,
            "request.timeout.ms", 3000,
            "default.api.timeout.ms", 5000,
            "retry.backoff.ms", 30,
            "metadata.max.age.ms", 2000
        ), new StringDeserializer(), new StringDeserializer());
        consumer.assign(places);
    }

    public static void main(String[] arguments) {
        Thread watch = new Thread(Transformer::endWithInput);
        watch.setDaemon(true);
        watch.start();
        for (int i = 5; i < arguments.length; i++) {
            new Thread(new Transformer(arguments, arguments[i].split(":"))::run).start();
        }
    }

    /** Exits when the parent process closes standard input. */
    private static void endWithInput() {
        try {
            while (System.in.read() >= 0) { }
        } catch (IOException gone) {
            // A read error also means that the parent has exited.
        }
        Runtime.getRuntime().halt(0);
    }

    private void tell(String what) {
        synchronized (TOLD) {
            TOLD.println(name + " " + what);
            TOLD.flush();
        }
    }

    private void tell(Exception failure) {
        tell("setback " + failure.toString().lines().findFirst().orElse(""));
    }

    private void run() {
        while (true) {
            try {
                open();
                goBack();
                while (transform()) { }
            } catch (Exception failure) {
                tell(failure);
            }
            producer.close(Duration.ofMillis(50));
        }
    }

    private void open() {
        producer = new KafkaProducer<>(Map.of(
            "bootstrap.servers", servers,
            "transactional.id", name + "-" + lives,
            "transaction.timeout.ms", TIMEOUT_MS,
            "linger.ms", 0,
            "request.timeout.ms", 2000,
            "delivery.timeout.ms", 30_000,
            "max.block.ms", 10_000,
            "retry.backoff.ms", 30,
            "metadata.max.age.ms", 2000
        ), new StringSerializer(), new StringSerializer());
        producer.initTransactions();
    }

    /** Seeks to the committed offsets. `Source.rewind` in `source.py` explains the marker. */
    private void goBack() {
        TopicPartition markerPartition = new TopicPartition(target, 0);
        Set<TopicPartition> requested = new HashSet<>(places);
        requested.add(markerPartition);
        while (true) {
            try {
                long marker = System.nanoTime();
                consumer.commitSync(Map.of(markerPartition, new OffsetAndMetadata(marker)));
                Map<TopicPartition, OffsetAndMetadata> committed = consumer.committed(requested);
                OffsetAndMetadata found = committed.get(markerPartition);
                if (found == null || found.offset() != marker) continue;
                for (TopicPartition place : places) {
                    OffsetAndMetadata offset = committed.get(place);
                    consumer.seek(place, offset == null ? 0 : offset.offset());
                }
                fetched.clear();
                return;
            } catch (TimeoutException again) {
                // The coordinator is unavailable, or a transaction is pending.
            }
        }
    }

    /** Runs one transaction, and returns whether the producer is still usable. */
    private boolean transform() {
        if (fetched.isEmpty()) consumer.poll(Duration.ofMillis(100)).forEach(fetched::add);
        if (fetched.isEmpty()) {
            tell("waits");
            return true;
        }
        List<ConsumerRecord<String, String>> taken = new ArrayList<>();
        for (int most = SIZES[chance.nextInt(SIZES.length)]; most > 0 && !fetched.isEmpty(); most--) taken.add(fetched.poll());
        int mine = number++;
        tell("took " + taken.stream().map(r -> r.partition() + ":" + r.offset()).collect(Collectors.joining(" ")));
        double fate = chance.nextDouble();
        try {
            producer.beginTransaction();
            Map<TopicPartition, OffsetAndMetadata> offsets = new HashMap<>();
            for (ConsumerRecord<String, String> record : taken) {
                String value = name + ":" + mine + ":" + record.partition() + ":" + record.offset();
                producer.send(new ProducerRecord<>(target, (int) (record.offset() % partitions), null, value));
                offsets.put(new TopicPartition(record.topic(), record.partition()), new OffsetAndMetadata(record.offset() + 1));
            }
            producer.sendOffsetsToTransaction(offsets, consumer.groupMetadata());
            if (fate < abandoned) {
                tell("left open");
                lives++;
                return false;
            }
            if (fate >= abandoned + ABORTED) {
                tell("committing " + System.nanoTime() / 1e9);
                commit();
                tell("committed");
                return true;
            }
        } catch (Exception failure) {
            tell(failure);
        }
        producer.abortTransaction();
        tell("aborted");
        goBack();
        return true;
    }

    private void commit() {
        while (true) {
            try {
                producer.commitTransaction();
                return;
            } catch (TimeoutException again) {
                // After a timeout, the client allows only a retry of the same call.
            }
        }
    }
}

import java.time.Duration;
import java.util.Collection;
import java.util.List;
import java.util.Properties;
import java.util.Scanner;
import java.util.TreeSet;
import java.util.stream.Collectors;
import org.apache.kafka.clients.consumer.ConsumerRebalanceListener;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicPartition;

/** A group member like tests/robustness/churn_member.py. Arguments: PROTOCOL|ASSIGNOR SERVERS GROUP TOPIC NAME. */
public class ChurnMember {
    public static void main(String[] arguments) throws Exception {
        Properties properties = new Properties();
        properties.put("bootstrap.servers", arguments[1]);
        properties.put("group.id", arguments[2]);
        if (!arguments[4].isEmpty()) {
            properties.put("group.instance.id", arguments[4]);
        }
        if (arguments[0].equals("consumer")) {
            properties.put("group.protocol", "consumer");
        } else {
            properties.put("partition.assignment.strategy", "org.apache.kafka.clients.consumer." + arguments[0]);
            properties.put("session.timeout.ms", "6000");
            properties.put("heartbeat.interval.ms", "200");
        }
        properties.put("enable.auto.commit", "false");
        properties.put("auto.offset.reset", "earliest");
        properties.put("key.deserializer", "org.apache.kafka.common.serialization.ByteArrayDeserializer");
        properties.put("value.deserializer", "org.apache.kafka.common.serialization.ByteArrayDeserializer");
        Thread reader = new Thread(() -> new Scanner(System.in).hasNext(), "until standard input ends");
        reader.setDaemon(true);
        reader.start();
        try (KafkaConsumer<byte[], byte[]> consumer = new KafkaConsumer<>(properties)) {
            consumer.subscribe(List.of(arguments[3]), new Owner(consumer, arguments[0].equals("consumer")));
            boolean hasRead = false;
            while (reader.isAlive()) {
                hasRead |= !consumer.poll(Duration.ofMillis(50)).isEmpty();
                if (hasRead) {
                    try {
                        consumer.commitSync(Duration.ofSeconds(5));
                        hasRead = false;
                    } catch (KafkaException exception) {
                        // The group has rebalanced, or no coordinator is available.
                    }
                }
            }
        }
    }

    private record Owner(KafkaConsumer<byte[], byte[]> consumer, boolean hasEpochs, TreeSet<Integer> owned)
            implements ConsumerRebalanceListener {
        Owner(KafkaConsumer<byte[], byte[]> consumer, boolean hasEpochs) {
            this(consumer, hasEpochs, new TreeSet<>());
        }

        @Override
        public void onPartitionsAssigned(Collection<TopicPartition> partitions) {
            List<Integer> gained = partitions.stream().map(TopicPartition::partition).collect(Collectors.toList());
            owned.addAll(gained);
            say(hasEpochs ? -1 : consumer.groupMetadata().generationId(), hasEpochs ? List.of() : gained);
        }

        @Override
        public void onPartitionsRevoked(Collection<TopicPartition> partitions) {
            partitions.forEach(partition -> owned.remove(partition.partition()));
            say(-1, List.of());
        }

        private void say(int generation, Collection<Integer> gained) {
            System.out.println("[\"owns\", " + generation + ", " + gained + ", " + owned + "]");
        }
    }
}

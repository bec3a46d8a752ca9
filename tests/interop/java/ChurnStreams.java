import java.util.Properties;
import java.util.Scanner;
import java.util.TreeSet;
import java.util.stream.Collectors;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;

/** The Kafka Streams counterpart of ChurnMember, in a streams group. Arguments: IGNORED SERVERS GROUP TOPIC. */
public class ChurnStreams {
    public static void main(String[] arguments) throws Exception {
        String topic = arguments[3];
        Properties properties = new Properties();
        properties.put("bootstrap.servers", arguments[1]);
        properties.put("application.id", arguments[2]);
        properties.put("group.protocol", "streams");
        properties.put("commit.interval.ms", "100");
        properties.put("auto.offset.reset", "earliest");
        properties.put("default.key.serde", Serdes.ByteArraySerde.class);
        properties.put("default.value.serde", Serdes.ByteArraySerde.class);
        properties.put("state.dir", System.getProperty("java.io.tmpdir") + "/churn-" + ProcessHandle.current().pid());
        StreamsBuilder builder = new StreamsBuilder();
        builder.stream(topic).foreach((key, value) -> {});
        Thread reader = new Thread(() -> new Scanner(System.in).hasNext(), "until standard input ends");
        reader.setDaemon(true);
        reader.start();
        try (KafkaStreams streams = new KafkaStreams(builder.build(), properties)) {
            streams.start();
            TreeSet<Integer> owned = new TreeSet<>();
            while (reader.isAlive()) {
                TreeSet<Integer> now = streams.metadataForLocalThreads().stream()
                        .flatMap(thread -> thread.activeTasks().stream())
                        .flatMap(task -> task.topicPartitions().stream())
                        .map(partition -> partition.partition())
                        .collect(Collectors.toCollection(TreeSet::new));
                if (!now.equals(owned)) {
                    owned = now;
                    System.out.println("[\"owns\", -1, [], " + owned + "]");
                }
                Thread.sleep(50);
            }
        }
    }
}

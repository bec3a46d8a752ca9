import java.io.FileInputStream;
import java.time.Duration;
import java.util.List;
import java.util.Properties;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * Loads the classes that most Java test programs need, so that the JVM can write a class data sharing archive.
 * `Common.java SERVER_PROPERTIES BOOTSTRAP` formats a directory, starts Apache Kafka and runs clients against it.
 */
public class Common {
    public static void main(String[] arguments) throws Exception {
        String settings = arguments[0];
        String[] format = {"format", "--standalone", "-t", "AAAAAAAAQAC5AAAAAAAAAA", "-c", settings};
        kafka.tools.StorageTool.execute(format, System.err);
        Thread server = new Thread(() -> kafka.Kafka.main(new String[] {settings}));
        server.setDaemon(true);
        server.start();
        Properties properties = new Properties();
        properties.put("bootstrap.servers", arguments[1]);
        properties.put("group.id", "common");
        properties.put("auto.offset.reset", "earliest");
        try (Admin admin = Admin.create(properties)) {
            admin.createTopics(List.of(new NewTopic("common", 1, (short) 1))).all().get();
        }
        try (var producer = new KafkaProducer<>(properties, new StringSerializer(), new StringSerializer())) {
            producer.send(new ProducerRecord<>("common", "value")).get();
        }
        try (var consumer = new KafkaConsumer<>(properties, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of("common"));
            while (consumer.poll(Duration.ofMillis(100)).isEmpty()) {
                continue;
            }
        }
        System.exit(0);
    }
}

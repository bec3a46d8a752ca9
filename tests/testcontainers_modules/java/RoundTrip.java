import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.function.Supplier;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.testcontainers.containers.GenericContainer;
import org.testcontainers.kafka.ConfluentKafkaContainer;
import org.testcontainers.kafka.KafkaContainer;
import org.testcontainers.utility.DockerImageName;

/** Starts the image with each Kafka class of Testcontainers for Java, and produces and consumes a record. */
public class RoundTrip {
    @SuppressWarnings("deprecation")
    public static void main(String[] arguments) throws Exception {
        var image = DockerImageName.parse(arguments[0]);
        var asConfluent = image.asCompatibleSubstituteFor("confluentinc/cp-kafka");

        var apache = new KafkaContainer(image.asCompatibleSubstituteFor("apache/kafka"));
        roundTrip("apache", apache, apache::getBootstrapServers);
        var confluent = new ConfluentKafkaContainer(asConfluent);
        roundTrip("confluent", confluent, confluent::getBootstrapServers);
        var deprecated = new org.testcontainers.containers.KafkaContainer(asConfluent);
        roundTrip("deprecated", deprecated, deprecated::getBootstrapServers);
        var kraft = new org.testcontainers.containers.KafkaContainer(asConfluent).withKraft();
        roundTrip("deprecated-kraft", kraft, kraft::getBootstrapServers);
    }

    static void roundTrip(String name, GenericContainer<?> container, Supplier<String> servers) throws Exception {
        try (container) {
            container.start();
            Map<String, Object> config = Map.of(
                "bootstrap.servers", servers.get(), "group.id", "g", "auto.offset.reset", "earliest");
            try (var producer = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer())) {
                producer.send(new ProducerRecord<>("orders", name)).get();
            }
            try (var consumer = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer())) {
                consumer.subscribe(List.of("orders"));
                String value = consumer.poll(Duration.ofSeconds(60)).iterator().next().value();
                if (!value.equals(name)) {
                    throw new AssertionError("consumed " + value + ", expected " + name);
                }
            }
        }
        System.out.println("ok " + name);
    }
}

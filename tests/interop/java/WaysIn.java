import com.fasterxml.jackson.core.type.TypeReference;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.time.Duration;
import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Scanner;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * Runs the Java clients with each authentication setup. The input line is a JSON array of properties with a topic.
 * The output has one entry per setup: the value produced in a transaction and consumed in a group, or the error.
 */
public class WaysIn {
    public static void main(String[] arguments) throws Exception {
        ObjectMapper json = new ObjectMapper();
        String line = new Scanner(System.in).nextLine();
        List<Map<String, String>> ways = json.readValue(line, new TypeReference<List<Map<String, String>>>() {});
        ExecutorService pool = Executors.newFixedThreadPool(ways.size());
        List<Future<String>> talks = ways.stream().map(way -> pool.submit(() -> talk(way))).toList();
        String[] answers = new String[ways.size()];
        for (int i = 0; i < answers.length; i++) answers[i] = talks.get(i).get();
        System.out.println(json.writeValueAsString(Arrays.asList(answers)));
        System.exit(0);
    }

    private static String talk(Map<String, String> way) {
        Map<String, Object> settings = new HashMap<>(way);
        String topic = (String) settings.remove("topic");
        settings.put("transactional.id", topic);
        settings.put("group.id", topic);
        settings.put("auto.offset.reset", "earliest");
        settings.put("isolation.level", "read_committed");
        try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
            producer.initTransactions();
            producer.beginTransaction();
            producer.send(new ProducerRecord<>(topic, "hello"));
            producer.commitTransaction();
        } catch (Exception e) {
            return e.toString();
        }
        try (var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of(topic));
            while (true)
                for (ConsumerRecord<String, String> found : consumer.poll(Duration.ofSeconds(1))) return found.value();
        } catch (Exception e) {
            return e.toString();
        }
    }
}

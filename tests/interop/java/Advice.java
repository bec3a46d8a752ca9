import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Properties;
import java.util.concurrent.FutureTask;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** Runs the jobs of test_advice.py with the Java client. Each setting has the form `name=value`. */
public class Advice {
    public static void main(String[] arguments) throws Exception {
        ObjectMapper json = new ObjectMapper();
        BufferedReader lines = new BufferedReader(new InputStreamReader(System.in));
        for (String line = lines.readLine(); line != null; line = lines.readLine()) {
            List<FutureTask<String>> tasks = new ArrayList<>();
            for (JsonNode job : json.readTree(line)) {
                FutureTask<String> task = new FutureTask<>(() -> run(job));
                tasks.add(task);
                new Thread(task).start();
            }
            List<String> results = new ArrayList<>();
            for (FutureTask<String> task : tasks) {
                try {
                    results.add(task.get());
                } catch (Exception e) {
                    results.add("error: " + e.getCause());
                }
            }
            System.out.println(json.writeValueAsString(results));
        }
    }

    private static String run(JsonNode job) throws Exception {
        String topic = job.get("topic").asText();
        Properties properties = new Properties();
        properties.put("bootstrap.servers", job.get("servers").asText());
        if (!job.get("client_id").asText().isEmpty()) {
            properties.put("client.id", job.get("client_id").asText());
        }
        for (JsonNode setting : job.get("settings")) {
            String[] parts = setting.asText().split("=", 2);
            properties.put(parts[0], parts[1]);
        }
        if (!job.get("keys").isEmpty()) {
            try (var producer = new KafkaProducer<>(properties, new StringSerializer(), new StringSerializer())) {
                for (JsonNode key : job.get("keys")) {
                    producer.send(new ProducerRecord<>(topic, key.asText(), key.asText())).get();
                }
                return "written";
            }
        }
        properties.put("group.id", topic);
        properties.put("fetch.max.wait.ms", "100");
        try (var consumer = new KafkaConsumer<>(properties, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of(topic));
            ConsumerRecords<String, String> records;
            do {
                records = consumer.poll(Duration.ofMillis(100));
            } while (records.isEmpty());
            Thread.sleep(job.get("processing_ms").asLong());
            return records.iterator().next().value();
        }
    }
}

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.BufferedReader;
import java.io.ByteArrayInputStream;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.util.Map;
import java.util.Properties;
import kafka.server.KafkaConfig;
import org.apache.kafka.storage.internals.log.LogConfig;

/**
 * Parses and validates configurations with Java and Apache Kafka. Each input line is a JSON array of a command and its
 * arguments. Each output line is the JSON result, or a string with the error message.
 *
 * ["file", base64]: the properties of a file. ["broker", {…}]: null if the broker properties are valid.
 * ["topic", {…}, {…}]: null if a broker with the first properties accepts the second as topic configs.
 */
public class Configs {
    public static void main(String[] arguments) throws Exception {
        ObjectMapper json = new ObjectMapper();
        BufferedReader lines = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line = lines.readLine(); line != null; line = lines.readLine()) {
            Object answer;
            try {
                answer = answer(json.readTree(line));
            } catch (Exception | ExceptionInInitializerError | AssertionError e) {
                answer = e.getClass().getSimpleName() + ": " + e.getMessage();
            }
            System.out.println(json.writeValueAsString(answer));
        }
    }

    private static Object answer(JsonNode question) throws Exception {
        switch (question.get(0).asText()) {
            case "file":
                Properties properties = new Properties();
                properties.load(new ByteArrayInputStream(question.get(1).binaryValue()));
                return properties;
            case "broker":
                KafkaConfig server = KafkaConfig.fromProps(map(question.get(1)), false);
                LogConfig.validateBrokerLogConfigValues(server.extractLogConfigMap(), false);
                return null;
            default:
                KafkaConfig broker = KafkaConfig.fromProps(map(question.get(1)), false);
                Map<String, String> configs = new java.util.HashMap<>();
                map(question.get(2)).forEach((name, value) -> configs.put((String) name, (String) value));
                LogConfig.validate(Map.of(), configs, broker.extractLogConfigMap(), false);
                return null;
        }
    }

    private static Properties map(JsonNode node) {
        Properties properties = new Properties();
        node.fields().forEachRemaining(field -> properties.put(field.getKey(), field.getValue().asText()));
        return properties;
    }
}

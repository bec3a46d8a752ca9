import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.io.PrintWriter;
import java.io.StringWriter;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.common.serialization.StringDeserializer;

/**
 * Runs share group members, each in its own thread. Each input line is a JSON array of a request ID, a command,
 * a member and arguments. The response is {"id": …, "answer": …} or {"id": …, "failed": …}.
 */
public class Shares {
    private static final Map<Integer, Shares> ALL = new ConcurrentHashMap<>();
    private static final ObjectMapper JSON = new ObjectMapper();
    private static PrintStream answers;

    private final ExecutorService thread = Executors.newSingleThreadExecutor();
    private final Map<String, ConsumerRecord<String, String>> taken = new HashMap<>();
    private final List<String> refused = new ArrayList<>();
    private KafkaShareConsumer<String, String> consumer;

    public static void main(String[] arguments) throws Exception {
        answers = new PrintStream(System.out, false, StandardCharsets.UTF_8);
        BufferedReader lines = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line = lines.readLine(); line != null; line = lines.readLine()) {
            JsonNode words = JSON.readTree(line);
            Shares member = ALL.computeIfAbsent(words.get(2).asInt(), number -> new Shares());
            member.thread.submit(() -> member.answer(words));
        }
        System.exit(0);
    }

    private void answer(JsonNode words) {
        Map<String, Object> answer = new HashMap<>();
        answer.put("id", words.get(0).asInt());
        try {
            answer.put("answer", act(words));
        } catch (Throwable failure) {
            StringWriter text = new StringWriter();
            failure.printStackTrace(new PrintWriter(text));
            answer.put("failed", text.toString());
        }
        synchronized (answers) {
            try {
                answers.println(JSON.writeValueAsString(answer));
            } catch (Exception failure) {
                throw new IllegalStateException(failure);
            }
            answers.flush();
        }
    }

    private Object act(JsonNode words) {
        switch (words.get(1).asText()) {
            case "open" -> open(words);
            case "poll" -> {
                List<Object> records = new ArrayList<>();
                for (ConsumerRecord<String, String> record : consumer.poll(Duration.ofMillis(words.get(3).asInt()))) {
                    taken.put(record.value(), record);
                    int deliveries = record.deliveryCount().orElse((short) 0);
                    records.add(List.of(record.value(), record.partition(), record.offset(), deliveries));
                }
                return records;
            }
            case "acknowledge" -> {
                AcknowledgeType type = AcknowledgeType.valueOf(words.get(3).asText());
                for (int i = 4; i < words.size(); i++) consumer.acknowledge(taken.get(words.get(i).asText()), type);
            }
            case "commit" -> {
                Map<String, String> errors = new LinkedHashMap<>();
                consumer.commitSync(Duration.ofSeconds(60)).forEach((partition, error) ->
                    error.ifPresent(why -> errors.put(partition.topicPartition().toString(), why.toString())));
                return errors;
            }
            case "refused" -> {
                List<String> all = new ArrayList<>(refused);
                refused.clear();
                return all;
            }
            case "lock" -> {
                return consumer.acquisitionLockTimeoutMs().orElse(-1);
            }
            case "close" -> consumer.close();
            default -> throw new IllegalArgumentException(words.toString());
        }
        return null;
    }

    /** The arguments after the member number are servers, group, topics and settings. */
    private void open(JsonNode words) {
        Map<String, Object> settings = new HashMap<>();
        settings.put("bootstrap.servers", words.get(3).asText());
        settings.put("group.id", words.get(4).asText());
        words.get(6).fields().forEachRemaining(entry -> settings.put(entry.getKey(), entry.getValue().asText()));
        consumer = new KafkaShareConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
        consumer.setAcknowledgementCommitCallback((offsets, error) -> {
            if (error != null) refused.add(offsets + " " + error);
        });
        List<String> topics = new ArrayList<>();
        words.get(5).forEach(topic -> topics.add(topic.asText()));
        consumer.subscribe(topics);
    }
}

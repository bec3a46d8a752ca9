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
import java.util.List;
import java.util.Map;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.InvalidProducerEpochException;
import org.apache.kafka.common.errors.InvalidTxnStateException;
import org.apache.kafka.common.errors.ProducerFencedException;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * Runs transactional producers, each with a consumer whose offsets it can commit. Each input line is a JSON array
 * of a command and its arguments. The response is {"answer": …}, {"fenced": reason} or {"failed": trace}.
 */
public class Transactions {
    private static final List<Transactions> ALL = new ArrayList<>();

    private final String servers;
    private final KafkaProducer<String, String> producer;
    private KafkaConsumer<String, String> consumer;

    private Transactions(String servers, String transactionalId, int timeoutMs) {
        this.servers = servers;
        Map<String, Object> settings = Map.of(
            "bootstrap.servers", servers,
            "transactional.id", transactionalId,
            "transaction.timeout.ms", timeoutMs,
            "delivery.timeout.ms", Math.max(timeoutMs, 30_000),
            "linger.ms", 0
        );
        producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
        producer.initTransactions();
    }

    public static void main(String[] arguments) throws Exception {
        ObjectMapper json = new ObjectMapper();
        PrintStream answers = new PrintStream(System.out, false, StandardCharsets.UTF_8);
        BufferedReader lines = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line = lines.readLine(); line != null; line = lines.readLine()) {
            Map<String, Object> answer = new HashMap<>();
            try {
                answer.put("answer", run(json.readTree(line)));
            } catch (Exception failure) {
                Throwable cause = failure instanceof ExecutionException ? failure.getCause() : failure;
                boolean fenced = isFencing(cause) || isFencing(cause.getCause());
                answer.put(fenced ? "fenced" : "failed", fenced ? cause.toString() : trace(failure));
            }
            answers.println(json.writeValueAsString(answer));
            answers.flush();
        }
        System.exit(0);
    }

    /** Returns whether the producer was fenced by a newer instance or by a transaction timeout. */
    private static boolean isFencing(Throwable cause) {
        return cause instanceof ProducerFencedException
            || cause instanceof InvalidProducerEpochException
            || cause instanceof InvalidTxnStateException;
    }

    private static String trace(Exception failure) {
        StringWriter text = new StringWriter();
        failure.printStackTrace(new PrintWriter(text));
        return text.toString();
    }

    private static Object run(JsonNode words) throws Exception {
        if (words.get(0).asText().equals("open")) {
            ALL.add(new Transactions(words.get(1).asText(), words.get(2).asText(), words.get(3).asInt()));
            return ALL.size() - 1;
        }
        return ALL.get(words.get(1).asInt()).act(words);
    }

    private Object act(JsonNode words) throws Exception {
        switch (words.get(0).asText()) {
            case "begin" -> producer.beginTransaction();
            case "commit" -> producer.commitTransaction();
            case "abort" -> producer.abortTransaction();
            case "send" -> {
                List<Future<?>> sent = new ArrayList<>();
                for (int i = 4; i < words.size(); i++) {
                    String value = words.get(i).asText();
                    sent.add(producer.send(new ProducerRecord<>(words.get(2).asText(), words.get(3).asInt(), null, value)));
                }
                for (Future<?> one : sent) one.get();
            }
            case "join" -> join(words.get(2).asText(), words.get(3).asText());
            case "poll" -> {
                List<String> values = new ArrayList<>();
                for (ConsumerRecord<String, String> record : consumer.poll(Duration.ofMillis(100))) {
                    values.add(record.value());
                }
                return values;
            }
            case "positions" -> {
                Map<TopicPartition, OffsetAndMetadata> positions = new HashMap<>();
                for (TopicPartition at : consumer.assignment()) {
                    positions.put(at, new OffsetAndMetadata(consumer.position(at)));
                }
                producer.sendOffsetsToTransaction(positions, consumer.groupMetadata());
            }
            case "close" -> {
                producer.close(Duration.ofSeconds(10));
                if (consumer != null) consumer.close();
            }
            default -> throw new IllegalArgumentException(words.toString());
        }
        return null;
    }

    private void join(String group, String topic) {
        Map<String, Object> settings = Map.of(
            "bootstrap.servers", servers,
            "group.id", group,
            "isolation.level", "read_committed",
            "enable.auto.commit", false,
            "auto.offset.reset", "earliest",
            "session.timeout.ms", 10_000,
            "max.poll.records", 10,
            "fetch.max.wait.ms", 100
        );
        consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
        consumer.subscribe(List.of(topic));
    }
}

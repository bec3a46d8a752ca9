import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.time.Duration;
import java.util.Collection;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.TreeMap;
import java.util.TreeSet;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicInteger;
import org.apache.kafka.clients.consumer.ConsumerRebalanceListener;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.SubscriptionPattern;
import org.apache.kafka.common.TopicPartition;

/**
 * Runs group members, each polled by its own thread. Each input line is a command as a JSON array of strings:
 * join SERVERS GROUP NAME PROTOCOL TOPIC|/PATTERN, leave NAME, owned, received, failed. Each response is a JSON line.
 */
public class GroupMembers {
    private static final Map<String, Member> MEMBERS = new ConcurrentHashMap<>();
    private static final AtomicInteger RECEIVED = new AtomicInteger();
    private static final Collection<String> FAILURES = java.util.Collections.synchronizedList(new java.util.ArrayList<>());

    public static void main(String[] arguments) throws Exception {
        ObjectMapper json = new ObjectMapper();
        PrintStream answers = System.out;
        System.setOut(System.err);
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in));
        for (String line = input.readLine(); line != null; line = input.readLine()) {
            JsonNode words = json.readTree(line);
            answers.println(json.writeValueAsString(switch (words.get(0).asText()) {
                case "join" -> {
                    MEMBERS.put(words.get(3).asText(), new Member(words));
                    yield "joins";
                }
                case "leave" -> {
                    MEMBERS.remove(words.get(1).asText()).leave();
                    yield "has left";
                }
                case "owned" -> {
                    Map<String, Collection<String>> owned = new TreeMap<>();
                    MEMBERS.forEach((name, member) -> owned.put(name, member.owned));
                    yield owned;
                }
                case "received" -> RECEIVED.get();
                default -> FAILURES;
            }));
            answers.flush();
        }
        for (Member member : MEMBERS.values()) {
            member.leave();
        }
    }

    private static final class Member implements Runnable, ConsumerRebalanceListener {
        private final KafkaConsumer<String, String> consumer;
        private final Thread thread;
        private volatile boolean leaves;
        private volatile Collection<String> owned = List.of();

        Member(JsonNode words) {
            Properties properties = new Properties();
            properties.put("bootstrap.servers", words.get(1).asText());
            properties.put("group.id", words.get(2).asText());
            properties.put("client.id", words.get(3).asText());
            properties.put("group.protocol", words.get(4).asText());
            properties.put("auto.offset.reset", "earliest");
            properties.put("auto.commit.interval.ms", "200");
            properties.put("key.deserializer", "org.apache.kafka.common.serialization.StringDeserializer");
            properties.put("value.deserializer", "org.apache.kafka.common.serialization.StringDeserializer");
            consumer = new KafkaConsumer<>(properties);
            String topic = words.get(5).asText();
            if (topic.startsWith("/")) {
                consumer.subscribe(new SubscriptionPattern(topic.substring(1)), this);
            } else {
                consumer.subscribe(List.of(topic), this);
            }
            thread = new Thread(this, words.get(3).asText());
            thread.start();
        }

        @Override
        public void run() {
            try (consumer) {
                while (!leaves) {
                    for (ConsumerRecord<String, String> record : consumer.poll(Duration.ofMillis(50))) {
                        RECEIVED.incrementAndGet();
                    }
                    note();
                }
            } catch (Exception exception) {
                FAILURES.add(Thread.currentThread().getName() + ": " + exception);
            }
            owned = List.of();
        }

        void leave() throws InterruptedException {
            leaves = true;
            thread.join();
        }

        private void note() {
            Collection<String> now = new TreeSet<>();
            for (TopicPartition partition : consumer.assignment()) {
                now.add(partition.toString());
            }
            owned = now;
        }

        @Override
        public void onPartitionsRevoked(Collection<TopicPartition> partitions) {
            Collection<String> now = new TreeSet<>(owned);
            partitions.forEach(partition -> now.remove(partition.toString()));
            owned = now;
        }

        @Override
        public void onPartitionsAssigned(Collection<TopicPartition> partitions) {
            note();
        }
    }
}

// Writes an invoice for each order with Kafka Streams, and skips records that are not orders.
package billing;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.IOException;
import java.util.Properties;
import org.apache.kafka.common.errors.SerializationException;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.errors.LogAndContinueExceptionHandler;
import org.apache.kafka.streams.kstream.Consumed;
import org.apache.kafka.streams.kstream.Produced;

public class Fixed {
    static final ObjectMapper JSON = new ObjectMapper();

    static JsonNode parse(String topic, byte[] value) {
        try {
            return value == null ? null : JSON.readTree(value);
        } catch (IOException error) {
            throw new SerializationException(error);
        }
    }

    static String bill(JsonNode order) {
        var invoice = JSON.createObjectNode().put("order", order.get("id").asText());
        return invoice.put("cents", order.get("cents").asInt()).toString();
    }

    public static void main(String[] arguments) {
        var settings = new Properties();
        settings.put("bootstrap.servers", System.getenv("KAFKA_BOOTSTRAP_SERVERS"));
        settings.put("application.id", "billing");
        settings.put("deserialization.exception.handler", LogAndContinueExceptionHandler.class);

        var builder = new StreamsBuilder();
        var json = Serdes.<JsonNode>serdeFrom((topic, value) -> value.toString().getBytes(), Fixed::parse);
        builder.stream("orders", Consumed.with(Serdes.String(), json))
                .filter((key, order) -> order != null && order.has("id") && order.has("cents"))
                .mapValues(Fixed::bill)
                .to("invoices", Produced.with(Serdes.String(), Serdes.String()));

        var streams = new KafkaStreams(builder.build(), settings);
        Runtime.getRuntime().addShutdownHook(new Thread(streams::close));
        streams.start();
    }
}

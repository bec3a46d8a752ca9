// Writes an invoice for each order with Spring Kafka, and commits an order only after its invoice is written.
package billing;

import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.context.annotation.Bean;
import org.springframework.kafka.annotation.KafkaListener;
import org.springframework.kafka.core.KafkaTemplate;
import org.springframework.kafka.listener.DefaultErrorHandler;
import org.springframework.util.backoff.FixedBackOff;
import tools.jackson.core.JacksonException;
import tools.jackson.databind.json.JsonMapper;

@EnableAutoConfiguration
public class Fixed {
    record Order(String id, int cents) {}

    record Invoice(String order, int cents) {}

    @Autowired KafkaTemplate<String, String> kafka;
    @Autowired JsonMapper json;

    @KafkaListener(topics = "orders", groupId = "billing")
    void bill(String value) {
        Order order = json.readValue(value, Order.class);
        kafka.send("invoices", json.writeValueAsString(new Invoice(order.id(), order.cents()))).join();
    }

    // Retries a failed write until it succeeds, and skips an invalid order.
    @Bean
    DefaultErrorHandler errorHandler() {
        var handler = new DefaultErrorHandler(new FixedBackOff(1000, FixedBackOff.UNLIMITED_ATTEMPTS));
        handler.addNotRetryableExceptions(JacksonException.class);
        return handler;
    }

    public static void main(String[] arguments) {
        SpringApplication.run(Fixed.class, arguments);
    }
}

// Writes an invoice for each order, with the default settings of Spring Boot and Spring Kafka.
package billing;

import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.kafka.annotation.KafkaListener;
import org.springframework.kafka.core.KafkaTemplate;
import tools.jackson.databind.json.JsonMapper;

@EnableAutoConfiguration
public class Default {
    record Order(String id, int cents) {}

    record Invoice(String order, int cents) {}

    @Autowired KafkaTemplate<String, String> kafka;
    @Autowired JsonMapper json;

    @KafkaListener(topics = "orders", groupId = "billing")
    void bill(String value) {
        Order order = json.readValue(value, Order.class);
        kafka.send("invoices", json.writeValueAsString(new Invoice(order.id(), order.cents())));
    }

    public static void main(String[] arguments) {
        SpringApplication.run(Default.class, arguments);
    }
}

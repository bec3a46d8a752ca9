// Stores each order in PostgreSQL through a connection pool, and retries a failed write until it succeeds.
package ledger;

import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.context.annotation.Bean;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.kafka.annotation.KafkaListener;
import org.springframework.kafka.listener.DefaultErrorHandler;
import org.springframework.util.backoff.FixedBackOff;

@EnableAutoConfiguration
public class Ledger {
    @Autowired JdbcTemplate jdbc;

    @KafkaListener(topics = "orders", groupId = "ledger")
    void store(String order) {
        jdbc.update("insert into orders select * from json_populate_record(null::orders, ?::json) on conflict do nothing", order);
    }

    @Bean
    DefaultErrorHandler errorHandler() {
        return new DefaultErrorHandler(new FixedBackOff(1000, FixedBackOff.UNLIMITED_ATTEMPTS));
    }

    public static void main(String[] arguments) {
        SpringApplication.run(Ledger.class, arguments);
    }
}

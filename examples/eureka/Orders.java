package orders;

import java.util.Map;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.cloud.client.loadbalancer.LoadBalanced;
import org.springframework.context.annotation.Bean;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.RestController;
import org.springframework.web.client.RestClient;

/** A Spring service that only knows Eureka, and calls the Python service of stock.py, which says how to run both. */
@SpringBootApplication
public class Orders {
    public static void main(String[] arguments) {
        SpringApplication application = new SpringApplication(Orders.class);
        application.setDefaultProperties(Map.of(
                "spring.application.name", "orders",
                "server.address", "127.0.0.1",
                "eureka.instance.hostname", "localhost",
                "eureka.instance.ip-address", "127.0.0.1",
                // The only line that differs from a program for a Eureka server.
                "eureka.client.service-url.defaultZone", "http://127.0.0.1:2379/eureka/",
                // By default, Spring's own caches delay a change by about a minute.
                // To fail over between several nodes, use an interval of 10 or more.
                "eureka.client.registry-fetch-interval-seconds", "1",
                "spring.cloud.loadbalancer.cache.enabled", "false"));
        application.run(arguments);
    }

    @Bean
    @LoadBalanced
    RestClient.Builder balanced() {
        return RestClient.builder();
    }

    @RestController
    static class Endpoints {
        private final RestClient http;

        Endpoints(RestClient.Builder balanced) {
            http = balanced.build();
        }

        @GetMapping("/order")
        String order() {
            return "Spring ordered 1 of " + http.get().uri("http://stock/apples").retrieve().body(String.class);
        }
    }
}

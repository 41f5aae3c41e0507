package program;

import jakarta.servlet.Filter;
import jakarta.servlet.http.HttpServletResponse;
import java.nio.file.Files;
import java.nio.file.Path;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.cloud.context.environment.EnvironmentChangeEvent;
import org.springframework.context.annotation.Bean;
import org.springframework.context.event.EventListener;
import org.springframework.core.env.Environment;

/**
 * A program that registers through Eureka, and prints a setting at its start and at each refresh.
 *
 * <p>Its start waits while the file "starting" exists, and its main port answers 503 while the file "busy" exists.
 */
@SpringBootApplication
public class Registered {
    private final Environment environment;

    Registered(Environment environment) throws InterruptedException {
        this.environment = environment;
        print();
        while (Files.exists(Path.of("starting"))) {
            Thread.sleep(50);
        }
    }

    @EventListener(EnvironmentChangeEvent.class)
    void print() {
        System.out.println("number=" + environment.getProperty("number"));
    }

    @Bean
    Filter busy() {
        return (request, response, chain) -> {
            if (Files.exists(Path.of("busy"))) {
                System.out.println("answered 503");
                ((HttpServletResponse) response).setStatus(503);
            } else {
                chain.doFilter(request, response);
            }
        };
    }

    public static void main(String[] arguments) {
        SpringApplication.run(Registered.class, arguments);
    }
}

// A program with Spring Cloud Consul's discovery and configuration; see test_spring_outages.py.
package orders;

import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.cloud.client.discovery.DiscoveryClient;
import org.springframework.core.env.Environment;
import org.springframework.scheduling.annotation.EnableScheduling;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.RestController;

@SpringBootApplication
@EnableScheduling
@RestController
public class Orders {
  private final DiscoveryClient discovery;
  private final Environment environment;

  Orders(DiscoveryClient discovery, Environment environment) {
    this.discovery = discovery;
    this.environment = environment;
  }

  @GetMapping("/")
  String show() {
    var ports = discovery.getInstances("web").stream().map(each -> each.getPort()).toList();
    return environment.resolvePlaceholders("${a} ${b} ${c} ${d} ") + ports;
  }

  public static void main(String[] arguments) {
    SpringApplication.run(Orders.class, arguments);
  }
}

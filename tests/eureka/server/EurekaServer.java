package server;

import jakarta.servlet.Filter;
import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.HttpServletResponse;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.boot.autoconfigure.condition.ConditionalOnProperty;
import org.springframework.boot.web.servlet.FilterRegistrationBean;
import org.springframework.cloud.netflix.eureka.server.EnableEurekaServer;
import org.springframework.context.annotation.Bean;

/** A real Eureka server. */
@SpringBootApplication
@EnableEurekaServer
public class EurekaServer {
    /** Refuses requests whose header Authorization differs from the property, as Eureka has no login of its own. */
    @Bean
    @ConditionalOnProperty("required-login")
    FilterRegistrationBean<Filter> login(@Value("${required-login}") String required) {
        var filter = new FilterRegistrationBean<Filter>((request, response, chain) -> {
            if (required.equals(((HttpServletRequest) request).getHeader("Authorization"))) {
                chain.doFilter(request, response);
            } else {
                ((HttpServletResponse) response).setStatus(401);
            }
        });
        filter.setOrder(Integer.MIN_VALUE);
        return filter;
    }

    public static void main(String[] arguments) {
        SpringApplication.run(EurekaServer.class, arguments);
    }
}

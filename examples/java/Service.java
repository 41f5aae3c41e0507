import com.sun.net.httpserver.HttpServer;
import java.net.InetSocketAddress;
import java.util.UUID;

/** An instance of the service "web", which is listed for as long as it runs: java Service ID */
class Service {
    public static void main(String[] arguments) throws Exception {
        if (arguments.length != 1) throw new IllegalArgumentException("usage: java Service ID");
        String id = arguments[0];
        var server = HttpServer.create(new InetSocketAddress("127.0.0.1", 0), 0);
        server.createContext("/", exchange -> {
            exchange.sendResponseHeaders(200, 0);
            exchange.getResponseBody().write(("hello from " + id).getBytes());
            exchange.close();
        });
        server.start();

        String instance = """
            {"address": "127.0.0.1", "port": %s, "run": "%s"}
            """.formatted(server.getAddress().getPort(), UUID.randomUUID());
        try {
            Cluster.events("/api/v1/services/web/" + id + "/hold", instance,
                (event, data) -> System.out.println(event + " " + data));
        } finally {
            server.stop(0);
        }
    }
}

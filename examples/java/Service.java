// An instance of the service "web", which is listed for as long as it runs: java Service.java ID
import module jdk.httpserver;

final Pattern SESSION = Pattern.compile("\"session\":\"(\\d+)\"");
// With it, stop leaves a newer program with the same id alone.
volatile String session;

void main(String[] arguments) throws Exception {
    if (arguments.length != 1) throw new IllegalArgumentException("usage: java Service.java ID");
    String id = arguments[0];
    var server = HttpServer.create(new InetSocketAddress("127.0.0.1", 0), 0);
    server.createContext("/", exchange -> {
        exchange.sendResponseHeaders(200, 0);
        exchange.getResponseBody().write(("hello from " + id).getBytes());
        exchange.close();
    });
    server.start();
    Runtime.getRuntime().addShutdownHook(new Thread(() -> stop(server, "/api/v1/services/web/" + id)));

    String instance = """
        {"address": "127.0.0.1", "port": %s, "run": "%s"}
        """.formatted(server.getAddress().getPort(), UUID.randomUUID());
    try {
        Cluster.events("/api/v1/services/web/" + id + "/hold", instance, (event, data) -> {
            var found = SESSION.matcher(data);
            if (event.equals("registered") && found.find()) session = found.group(1);
            IO.println(event + " " + data);
        });
    } finally {
        server.stop(0);
    }
}

void stop(HttpServer server, String path) {
    if (session == null) return;
    try {
        Cluster.send("POST", path + "/state?session=" + session, "{\"state\": \"draining\"}");
        Thread.sleep(1000); // until callers have the new list
        server.stop(5);
        Cluster.send("DELETE", path + "?session=" + session, null);
    } catch (Exception error) {
        error.printStackTrace();
    }
}

// Follows the service "web", and calls one of its instances every second: java Caller.java
import module java.net.http;

// Java has no JSON parser of its own. Use your program's instead of these patterns.
final Pattern ENDPOINT = Pattern.compile("\"address\":\"([^\"]+)\",\"port\":(\\d+)");
final Pattern REVISION = Pattern.compile("\"revision\":(\\d+)");
final HttpClient CLIENT = HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).build();
volatile List<String> endpoints = List.of();
long revision;

void main() throws Exception {
    var timer = Executors.newSingleThreadScheduledExecutor(Thread.ofVirtual().factory());
    timer.scheduleWithFixedDelay(this::call, 1, 1, TimeUnit.SECONDS);

    Cluster.events("/api/v1/endpoints/web", null, (event, data) -> {
        if (event.equals("endpoints")) {
            long found = Long.parseLong(REVISION.matcher(data).results().findFirst().orElseThrow().group(1));
            if (data.contains("\"stale\":true") && found <= revision) return;
            revision = found;
            endpoints = ENDPOINT.matcher(data).results().map(m -> join(m.group(1), m.group(2))).toList();
            IO.println("endpoints: " + String.join(" ", endpoints));
        }
    });
}

String join(String address, String port) {
    return (address.contains(":") ? "[" + address + "]" : address) + ":" + port;
}

void call() {
    var known = endpoints;
    if (known.isEmpty()) return;
    String endpoint = known.get(new Random().nextInt(known.size()));
    try {
        var request = HttpRequest.newBuilder(URI.create("http://" + endpoint)).timeout(Duration.ofSeconds(1));
        IO.println(CLIENT.send(request.build(), HttpResponse.BodyHandlers.ofString()).body());
    } catch (Exception error) {
        System.err.println(endpoint + " " + error);
    }
}

import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse.BodyHandlers;
import java.time.Duration;
import java.util.List;
import java.util.Random;
import java.util.Timer;
import java.util.TimerTask;
import java.util.regex.Pattern;

/** Follows the service "web", and calls one of its instances every second: java Caller */
class Caller extends TimerTask {
    // Java has no JSON parser of its own. Use your program's instead of these patterns.
    static final Pattern ENDPOINT = Pattern.compile("\"address\":\"([^\"]+)\",\"port\":(\\d+)");
    static final Pattern REVISION = Pattern.compile("\"revision\":(\\d+)");
    static final HttpClient CLIENT = HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).build();
    static volatile List<String> endpoints = List.of();
    static long revision;

    public static void main(String[] arguments) throws Exception {
        new Timer(true).schedule(new Caller(), 1000, 1000);

        Cluster.events("/api/v1/endpoints/web", null, (event, data) -> {
            if (event.equals("endpoints")) {
                long found = Long.parseLong(REVISION.matcher(data).results().findFirst().orElseThrow().group(1));
                if (data.contains("\"stale\":true") && found <= revision) return;
                revision = found;
                endpoints = ENDPOINT.matcher(data).results().map(m -> join(m.group(1), m.group(2))).toList();
                System.out.println("endpoints: " + String.join(" ", endpoints));
            }
        });
    }

    static String join(String address, String port) {
        return (address.contains(":") ? "[" + address + "]" : address) + ":" + port;
    }

    @Override
    public void run() {
        var known = endpoints;
        if (known.isEmpty()) return;
        String endpoint = known.get(new Random().nextInt(known.size()));
        try {
            var request = HttpRequest.newBuilder(URI.create("http://" + endpoint)).timeout(Duration.ofSeconds(1));
            System.out.println(CLIENT.send(request.build(), BodyHandlers.ofString()).body());
        } catch (Exception error) {
            System.err.println(endpoint + " " + error);
        }
    }
}

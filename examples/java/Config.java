// Follows the settings of the application "orders" in the profile "prod": java Config.java

// Java has no JSON parser of its own. Use your program's, on the field "settings", instead of this pattern.
final Pattern GREETING = Pattern.compile("\"greeting\":\\{\"value\":\"(.*?)\",\"source\"");

void main() throws Exception {
    Cluster.versions("/api/v1/config/orders/merged?profile=prod", body -> {
        var found = GREETING.matcher(body);
        IO.println("greeting: " + (found.find() ? found.group(1) : "hello"));
    });
}

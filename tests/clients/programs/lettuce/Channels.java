import io.lettuce.core.*;
import java.io.*;
import java.util.concurrent.*;
import io.lettuce.core.pubsub.RedisPubSubAdapter;

/** Subscribes once, and publishes to itself on another connection. See Program in tests/zookeeper/faults.py. */
public class Channels {
  public static void main(String[] arguments) {
    try {
      run(arguments[0]);
      System.exit(0);
    } catch (Throwable error) {
      error.printStackTrace();
      System.exit(1);
    }
  }

  static void run(String url) throws Exception {
    RedisClient client = RedisClient.create(url);
    client.setOptions(ClientOptions.builder()/* the manual's calls */.build());
    var received = new LinkedBlockingQueue<String>();
    var subscriptions = new LinkedBlockingQueue<String>();
    var subscriber = client.connectPubSub();
    subscriber.addListener(new RedisPubSubAdapter<String, String>() {
      @Override
      public void subscribed(String channel, long count) {
        subscriptions.add(channel);
      }

      @Override
      public void message(String channel, String message) {
        received.add(message);
      }
    });
    subscriber.sync().subscribe("shop.news");
    var publisher = client.connect().sync();
    var input = new BufferedReader(new InputStreamReader(System.in));
    for (int round = 0; input.readLine() != null; round++) {
      // A channel keeps no messages for a subscriber that is reconnecting.
      for (int attempt = 0; !received.contains("" + round); attempt++) {
        if (attempt == 120) throw new AssertionError("no message in round " + round);
        publisher.publish("shop.news", "" + round);
        Thread.sleep(500);
      }
      if (round == 1 && subscriptions.size() != 1) throw new AssertionError("the idle subscriber was cut off");
      System.out.println("progress");
    }
    try {
      publisher.publish("bank", "");
    } catch (RedisCommandExecutionException refusal) {
      System.out.println("ok " + refusal.getMessage());
    }
  }
}

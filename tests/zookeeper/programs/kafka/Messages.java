import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.time.Duration;
import java.util.*;
import java.util.concurrent.*;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.errors.*;
import org.apache.kafka.common.serialization.*;

/**
 * Sends messages all the time, and creates a topic in each round. In the end, a consumer must get
 * every message that was acknowledged. See Program in faults.py.
 */
public class Messages {
  static final Set<String> acknowledged = ConcurrentHashMap.newKeySet();
  static final List<String> topics = new CopyOnWriteArrayList<>();
  static volatile boolean inputEnded;

  static void addTopic(Admin admin) throws Exception {
    String name = "topic" + topics.size();
    while (true) {
      try {
        short replicas = (short) (topics.isEmpty() ? 2 : admin.describeCluster().nodes().get().size());
        admin.createTopics(List.of(new NewTopic(name, 2, replicas))).all().get();
        break;
      } catch (ExecutionException error) {
        if (error.getCause() instanceof TopicExistsException) break;
        // The brokers may still be starting.
        error.printStackTrace();
        Thread.sleep(500);
      }
    }
    topics.add(name);
  }

  public static void main(String[] arguments) throws Exception {
    Map<String, Object> settings = new HashMap<>(Map.of("bootstrap.servers", arguments[0]));
    Admin admin = Admin.create(settings);
    addTopic(admin);
    var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
    var sending = new FutureTask<Void>(() -> {
      for (int number = 0; !inputEnded; number++) {
        String text = "message " + number, topic = topics.get(topics.size() - 1);
        producer.send(new ProducerRecord<>(topic, text, text), (where, error) -> {
          if (error == null) acknowledged.add(text);
        });
        Thread.sleep(10);
      }
      return null;
    });
    new Thread(sending).start();
    var input = new BufferedReader(new InputStreamReader(System.in));
    while (input.readLine() != null) {
      addTopic(admin);
      int wanted = acknowledged.size() + 100;
      while (acknowledged.size() < wanted && !sending.isDone()) Thread.sleep(20);
      System.out.println("progress");
    }
    inputEnded = true;
    sending.get();
    producer.close();

    settings.putAll(Map.of("group.id", "readers", "auto.offset.reset", "earliest"));
    var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
    consumer.subscribe(topics);
    Set<String> missing = new HashSet<>(acknowledged);
    long deadline = System.nanoTime() + TimeUnit.SECONDS.toNanos(180);
    while (!missing.isEmpty() && System.nanoTime() < deadline) {
      consumer.poll(Duration.ofSeconds(1)).forEach(record -> missing.remove(record.value()));
    }
    System.err.println("missing: " + missing);
    System.out.println((missing.isEmpty() ? "ok " : "failed ") + acknowledged.size());
    System.exit(0);
  }
}

import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.util.*;
import java.util.concurrent.*;
import java.util.concurrent.atomic.AtomicInteger;
import org.apache.curator.framework.*;
import org.apache.curator.framework.recipes.cache.CuratorCache;
import org.apache.curator.framework.state.ConnectionState;
import org.apache.curator.retry.RetryForever;
import org.apache.curator.x.discovery.*;
import org.apache.zookeeper.*;
import org.apache.zookeeper.client.ZKClientConfig;
import org.apache.zookeeper.data.Stat;

/**
 * Changes a tree while another client, which keeps losing its connection, follows it: with Curator's
 * cache, and with nothing but the events of a recursive watch.
 * The writer also registers `orders`. The reader, whose key store is the second argument, looks up
 * `payments`, which gets one more instance in each round. See Program in faults.py.
 */
public class Cache {
  static final int CHANGES = 10_000, RECONNECTS = 50, WRITERS = 16;
  static final AtomicInteger changes = new AtomicInteger(), reconnects = new AtomicInteger();
  static volatile boolean inputEnded;

  static CuratorFramework connect(String servers, ZKClientConfig config) throws Exception {
    var client = CuratorFrameworkFactory.newClient(servers, 40_000, 40_000, new RetryForever(50), config);
    client.start();
    client.blockUntilConnected();
    return client;
  }

  static void change(CuratorFramework client, Random random) throws Exception {
    String path = "/shop/" + random.nextInt(10) + "/" + random.nextInt(30);
    byte[] data = ("" + random.nextLong()).getBytes();
    try {
      switch (random.nextInt(3)) {
        case 0 -> client.create().creatingParentsIfNeeded().forPath(path, data);
        case 1 -> client.setData().forPath(path, data);
        default -> client.delete().forPath(path);
      }
      changes.incrementAndGet();
    } catch (KeeperException.NoNodeException | KeeperException.NodeExistsException expected) {
      // Not a change.
    }
  }

  static String describe(byte[] data, Stat stat) {
    return Arrays.toString(data) + " " + stat.getMzxid() + " " + stat.getVersion();
  }

  static void read(CuratorFramework client, String path, Map<String, String> tree) throws Exception {
    Stat stat = new Stat();
    tree.put(path, describe(client.getData().storingStatIn(stat).forPath(path), stat));
    for (String name : client.getChildren().forPath(path)) read(client, path + "/" + name, tree);
  }

  static Map<String, String> content(CuratorCache cache) {
    var found = new TreeMap<String, String>();
    cache.stream().forEach(each -> found.put(each.getPath(), describe(each.getData(), each.getStat())));
    return found;
  }

  static ServiceDiscovery<Void> discovery(CuratorFramework client) throws Exception {
    var discovery = ServiceDiscoveryBuilder.builder(Void.class).client(client).basePath("/services").build();
    discovery.start();
    return discovery;
  }

  public static void main(String[] arguments) {
    try {
      run(arguments[0], arguments[1]);
    } catch (Throwable error) {
      error.printStackTrace();
      System.exit(1);
    }
  }

  static void run(String servers, String readersStore) throws Exception {
    var asReader = new ZKClientConfig();
    asReader.setProperty("zookeeper.ssl.keyStore.location", readersStore);
    CuratorFramework writer = connect(servers, new ZKClientConfig()), reader = connect(servers, asReader);
    ZooKeeper registered = writer.getZookeeperClient().getZooKeeper();
    var payments = discovery(reader).serviceProviderBuilder().serviceName("payments").build();
    payments.start();
    discovery(writer).registerService(
        ServiceInstance.<Void>builder().name("orders").address("127.0.0.1").port(80).build());
    writer.create().forPath("/shop");
    ZooKeeper zooKeeper = reader.getZookeeperClient().getZooKeeper();
    Set<String> paths = new ConcurrentSkipListSet<>(Set.of("/shop"));
    zooKeeper.addWatch("/shop", event -> {
      if (event.getType() == Watcher.Event.EventType.NodeCreated) paths.add(event.getPath());
      if (event.getType() == Watcher.Event.EventType.NodeDeleted) paths.remove(event.getPath());
    }, AddWatchMode.PERSISTENT_RECURSIVE);
    CuratorCache cache = CuratorCache.build(reader, "/shop");
    cache.start();
    reader.getConnectionStateListenable().addListener((client, state) -> {
      if (state == ConnectionState.RECONNECTED) reconnects.incrementAndGet();
    });

    var pool = Executors.newCachedThreadPool(work -> {
      Thread thread = new Thread(work);
      thread.setDaemon(true);
      return thread;
    });
    Random random = new Random(1);
    Callable<Void> write = () -> {
      while (!inputEnded || changes.get() < CHANGES || reconnects.get() < RECONNECTS) {
        change(writer, random);
        if (changes.get() > CHANGES) Thread.sleep(500);
      }
      return null;
    };
    Future<?> changing = pool.submit(() -> {
      for (var each : pool.invokeAll(Collections.nCopies(WRITERS, write))) each.get();
      return null;
    });
    Future<?> cutting = pool.submit(() -> {
      while (!changing.isDone()) {
        if (zooKeeper.getState().isConnected()) {
          zooKeeper.getTestable().closeSocket();
          // The client notices it with its next request.
          zooKeeper.exists("/", false, (code, path, context, stat) -> {}, null);
          System.err.println(changes + " changes, " + reconnects + " reconnects");
        }
        Thread.sleep(reconnects.get() < RECONNECTS ? 300 : 5_000);
      }
      return null;
    });
    var input = new BufferedReader(new InputStreamReader(System.in));
    for (int round = 0; input.readLine() != null; round++) {
      for (int attempt = 0; payments.getAllInstances().size() != round; attempt++) {
        if (attempt == 1_200) throw new AssertionError("round " + round + ": " + payments.getAllInstances());
        Thread.sleep(100);
      }
      int wanted = changes.get() + 100;
      while (changes.get() < wanted && !changing.isDone()) Thread.sleep(20);
      System.out.println("progress");
    }
    inputEnded = true;
    changing.get();
    cutting.get();

    var tree = new TreeMap<String, String>();
    read(writer, "/shop", tree);
    long deadline = System.nanoTime() + TimeUnit.SECONDS.toNanos(60);
    while (!content(cache).equals(tree) || !paths.equals(tree.keySet())) {
      if (System.nanoTime() > deadline) {
        throw new AssertionError("tree " + tree + "\ncache " + content(cache) + "\nevents " + paths);
      }
      Thread.sleep(100);
    }
    if (reader.getZookeeperClient().getZooKeeper() != zooKeeper) throw new AssertionError("the session was lost");
    if (writer.getZookeeperClient().getZooKeeper() != registered) throw new AssertionError("the instance was lost");
    System.out.println("ok " + changes + " " + reconnects);
    System.exit(0);
  }
}

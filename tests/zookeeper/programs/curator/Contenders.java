import java.util.concurrent.*;
import org.apache.curator.framework.*;
import org.apache.curator.framework.recipes.leader.*;
import org.apache.curator.framework.recipes.locks.*;
import org.apache.curator.framework.recipes.nodes.GroupMember;
import org.apache.curator.retry.RetryForever;
import org.apache.curator.x.discovery.*;

/** Two clients for each of Curator's recipes. See tests/cluster/test_restored_clients.py. */
public class Contenders {
  static CuratorFramework connect(String[] arguments) throws Exception {
    int timeoutMs = 1_000 * Integer.parseInt(arguments[1]);
    var client = CuratorFrameworkFactory.newClient(arguments[0], timeoutMs, timeoutMs, new RetryForever(200));
    client.start();
    client.blockUntilConnected();
    return client;
  }

  /** Holds a lock until the connection is suspended or the session is lost, and then asks for it again. */
  static void contend(CuratorFramework client, String recipe, InterProcessLock lock) {
    var interruptions = new Semaphore(0);
    client.getConnectionStateListenable().addListener((ignored, state) -> {
      if (!state.isConnected()) interruptions.release();
    });
    new Thread(() -> {
      while (true) {
        try {
          lock.acquire();
          interruptions.drainPermits();
          System.out.println("+ " + recipe);
          interruptions.acquire();
          System.out.println("- " + recipe);
          lock.release();
        } catch (Exception error) {
          error.printStackTrace();
        }
      }
    }).start();
  }

  public static void main(String[] arguments) throws Exception {
    for (String name : new String[] {"a", "b"}) {
      var client = connect(arguments);
      contend(client, "mutex", new InterProcessMutex(client, "/curator/mutex"));
      client = connect(arguments);
      contend(client, "semaphore", new InterProcessSemaphoreMutex(client, "/curator/semaphore"));

      var latch = new LeaderLatch(connect(arguments), "/curator/latch");
      latch.addListener(new LeaderLatchListener() {
        public void isLeader() { System.out.println("+ latch"); }
        public void notLeader() { System.out.println("- latch"); }
      });
      latch.start();

      var selector = new LeaderSelector(connect(arguments), "/curator/selector", new LeaderSelectorListenerAdapter() {
        public void takeLeadership(CuratorFramework ignored) throws Exception {
          System.out.println("+ selector");
          try {
            new CountDownLatch(1).await();
          } finally {
            System.out.println("- selector");
          }
        }
      });
      selector.autoRequeue();
      selector.start();

      new GroupMember(connect(arguments), "/curator/group", name).start();
      var instance = ServiceInstance.<Void>builder().name("curator").id(name).address("127.0.0.1").port(80).build();
      ServiceDiscoveryBuilder.builder(Void.class).client(connect(arguments)).basePath("/services")
          .thisInstance(instance).build().start();
    }
  }
}

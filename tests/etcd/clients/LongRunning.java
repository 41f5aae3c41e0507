// Holds a lock, watches a key and prints its values. Run as `java LongRunning.java HOST:PORT NAME`.
import io.etcd.jetcd.ByteSequence;
import io.etcd.jetcd.Client;
import io.etcd.jetcd.options.WatchOption;
import io.etcd.jetcd.support.Observers;

public class LongRunning {
  public static void main(String[] arguments) throws Exception {
    // With one client for both, a new login for the watch would also help the lease.
    Client holder = connect(arguments[0]);
    long lease = holder.getLeaseClient().grant(15).get().getID();
    holder.getLeaseClient().keepAlive(lease, Observers.observer(renewal -> {}));
    holder.getLockClient().lock(bytes("/a/locks/" + arguments[1]), lease).get();
    connect(arguments[0]).getWatchClient().watch(
        bytes("/a/mode"),
        WatchOption.builder().withRevision(1).build(),
        reply -> reply.getEvents().forEach(event -> System.out.println(event.getKeyValue().getValue())));
    Thread.currentThread().join();
  }

  private static Client connect(String address) {
    return Client.builder().endpoints("http://" + address).user(bytes("ann")).password(bytes("top")).build();
  }

  private static ByteSequence bytes(String text) {
    return ByteSequence.from(text.getBytes());
  }
}

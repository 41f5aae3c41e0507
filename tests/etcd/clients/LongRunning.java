// Holds a lock, watches a key and prints its values. Its arguments are URL,URL,… NAME [PASSWORD].
import io.etcd.jetcd.ByteSequence;
import io.etcd.jetcd.Client;
import io.etcd.jetcd.options.WatchOption;
import io.etcd.jetcd.support.Observers;
import java.io.File;
import java.time.Duration;

public class LongRunning {
  public static void main(String[] arguments) throws Exception {
    // With one client for both, a new login for the watch would also help the lease.
    Client holder = connect(arguments);
    long lease = holder.getLeaseClient().grant(30).get().getID();
    holder.getLeaseClient().keepAlive(lease, Observers.observer(renewal -> {}));
    holder.getLockClient().lock(bytes("/shop/locks/" + arguments[1]), lease).get();
    connect(arguments).getWatchClient().watch(
        bytes("/shop/mode"),
        WatchOption.builder().withRevision(1).build(),
        reply -> reply.getEvents().forEach(event -> System.out.println(event.getKeyValue().getValue())));
    Thread.currentThread().join();
  }

  private static Client connect(String[] arguments) throws Exception {
    var builder = Client.builder().endpoints(arguments[0].split(","))/* the manual's calls */;
    if (arguments.length > 2) builder.user(bytes("ann")).password(bytes(arguments[2]));
    return builder.build();
  }

  private static ByteSequence bytes(String text) {
    return ByteSequence.from(text.getBytes());
  }
}

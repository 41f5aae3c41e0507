// A caller with grpc-java; see caller.py.
import com.google.protobuf.StringValue;
import io.grpc.CallOptions;
import io.grpc.Grpc;
import io.grpc.InsecureChannelCredentials;
import io.grpc.MethodDescriptor;
import io.grpc.StatusRuntimeException;
import io.grpc.protobuf.ProtoUtils;
import io.grpc.stub.ClientCalls;
import java.util.Scanner;
import java.util.concurrent.TimeUnit;

public class Caller {
  public static void main(String[] arguments) {
    var channel = Grpc.newChannelBuilder(arguments[0], InsecureChannelCredentials.create()).build();
    var empty = StringValue.getDefaultInstance();
    var method =
        MethodDescriptor.newBuilder(ProtoUtils.marshaller(empty), ProtoUtils.marshaller(empty))
            .setType(MethodDescriptor.MethodType.UNARY)
            .setFullMethodName("test.Instance/Name")
            .build();
    for (var lines = new Scanner(System.in); lines.hasNextLine(); ) {
      long timeout = Long.parseLong(lines.nextLine());
      var options = CallOptions.DEFAULT.withDeadlineAfter(timeout, TimeUnit.MILLISECONDS);
      try {
        System.out.println(ClientCalls.blockingUnaryCall(channel, method, options, empty).getValue());
      } catch (StatusRuntimeException error) {
        String message = error.getMessage().replace('\n', ' ');
        System.out.println("!" + error.getStatus().getCode().value() + " " + message);
      }
    }
    System.exit(0);
  }
}

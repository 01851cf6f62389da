import com.google.protobuf.ByteString;
import com.google.protobuf.UnknownFieldSet;
import io.grpc.*;
import io.grpc.netty.GrpcSslContexts;
import io.grpc.netty.NettyChannelBuilder;
import io.grpc.protobuf.lite.ProtoLiteUtils;
import io.grpc.stub.ClientCalls;
import io.grpc.stub.MetadataUtils;
import io.grpc.stub.StreamObserver;
import java.io.File;
import java.net.URI;
import java.util.concurrent.*;

/**
 * Uses grpc-java, and fails on a wrong answer. There are no generated classes of etcd's API: a message is a set of
 * fields with their numbers in rpc.proto.
 */
class Client {
    Channel channel;

    Client(Channel channel) { this.channel = channel; }

    /** Returns a message with fields, given as number, value, number, value, and so on. */
    static UnknownFieldSet message(Object... fields) {
        var message = UnknownFieldSet.newBuilder();
        for (int i = 0; i < fields.length; i += 2) {
            var field = UnknownFieldSet.Field.newBuilder();
            if (fields[i + 1] instanceof Number n) field.addVarint(n.longValue());
            else if (fields[i + 1] instanceof UnknownFieldSet m) field.addLengthDelimited(m.toByteString());
            else field.addLengthDelimited(ByteString.copyFromUtf8((String) fields[i + 1]));
            message.addField((int) fields[i], field.build());
        }
        return message.build();
    }

    static long number(UnknownFieldSet message, int field) { return message.getField(field).getVarintList().get(0); }

    static MethodDescriptor<UnknownFieldSet, UnknownFieldSet> method(String name, MethodDescriptor.MethodType type) {
        var messages = ProtoLiteUtils.marshaller(UnknownFieldSet.getDefaultInstance());
        return MethodDescriptor.newBuilder(messages, messages).setType(type).setFullMethodName("etcdserverpb." + name).build();
    }

    UnknownFieldSet call(String name, Object... fields) {
        var options = CallOptions.DEFAULT.withDeadlineAfter(50, TimeUnit.SECONDS);
        return ClientCalls.blockingUnaryCall(channel, method(name, MethodDescriptor.MethodType.UNARY), options, message(fields));
    }

    /** A call that streams both ways. */
    class Stream implements StreamObserver<UnknownFieldSet> {
        final BlockingQueue<Object> received = new LinkedBlockingQueue<>();
        final StreamObserver<UnknownFieldSet> requests;

        Stream(String name) {
            var call = channel.newCall(method(name, MethodDescriptor.MethodType.BIDI_STREAMING), CallOptions.DEFAULT);
            requests = ClientCalls.asyncBidiStreamingCall(call, this);
        }

        UnknownFieldSet receive() throws InterruptedException {
            if (received.poll(10, TimeUnit.SECONDS) instanceof UnknownFieldSet m) return m;
            throw new AssertionError("no response: " + received);
        }

        public void onNext(UnknownFieldSet response) { received.add(response); }
        public void onError(Throwable error) { received.add(error); }
        public void onCompleted() { received.add("end of stream"); }
    }

    void logIn(String name, String password) {
        var token = call("Auth/Authenticate", 1, name, 2, password).getField(2).getLengthDelimitedList().get(0);
        var headers = new Metadata();
        headers.put(Metadata.Key.of("token", Metadata.ASCII_STRING_MARSHALLER), token.toStringUtf8());
        channel = ClientInterceptors.intercept(channel, MetadataUtils.newAttachHeadersInterceptor(headers));
    }

    void keys() {
        call("KV/Put", 1, "java/key", 2, "one");
        expect(call("KV/Range", 1, "java/key").toString().contains("\"one\""), "the value is not one");
    }

    void watches() throws Exception {
        var watch = new Stream("Watch/Watch");
        watch.requests.onNext(message(1, message(1, "java/watched")));
        expect(number(watch.receive(), 3) == 1, "the watch is not created");
        call("KV/Put", 1, "java/watched", 2, "seen");
        expect(watch.receive().toString().contains("\"seen\""), "the watch does not return the new value");
        watch.requests.onCompleted();
    }

    void leases() throws Exception {
        var lease = number(call("Lease/LeaseGrant", 1, 10), 2);
        call("KV/Put", 1, "java/leased", 2, "here", 3, lease);
        var keepalive = new Stream("Lease/LeaseKeepAlive");
        keepalive.requests.onNext(message(1, lease));
        expect(number(keepalive.receive(), 3) == 10, "the lease does not have 10 s again");
        keepalive.requests.onCompleted();
        call("Lease/LeaseRevoke", 1, lease);
        expect(!call("KV/Range", 1, "java/leased").hasField(2), "the key outlives its lease");
    }

    static void expect(boolean ok, String otherwise) {
        if (!ok) throw new AssertionError(otherwise);
    }

    static ManagedChannel connect(URI endpoint, String authority) throws Exception {
        var builder = NettyChannelBuilder.forAddress(endpoint.getHost(), endpoint.getPort());
        if (endpoint.getScheme().equals("http")) return builder.usePlaintext().build();
        return builder.sslContext(GrpcSslContexts.forClient().trustManager(new File(authority)).build()).build();
    }

    public static void main(String[] args) throws Exception {
        var env = System.getenv();
        var endpoint = URI.create(env.get("ENDPOINT"));
        var channel = connect(endpoint, env.get("CACERT"));
        var client = new Client(channel);
        if (endpoint.getScheme().equals("https")) client.logIn(env.get("USERNAME"), env.get("PASSWORD"));
        client.keys();
        client.watches();
        client.leases();
        channel.shutdownNow();
    }
}

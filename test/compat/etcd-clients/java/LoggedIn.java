import io.etcd.jetcd.ByteSequence;
import io.etcd.jetcd.Client;
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.stream.Stream;

/** Logs in, and writes a key for each line on stdin. See test/compat/etcd-clients/auth-failover.ts. */
public final class LoggedIn {
  public static void main(String[] args) throws Exception {
    String[] endpoints = Stream.of(System.getenv("ETCD_ENDPOINTS").split(",")).map(each -> "http://" + each).toArray(String[]::new);
    ByteSequence user = bytes(System.getenv("ETCD_USER"));
    Client client = Client.builder().endpoints(endpoints).user(user).password(user).build();
    BufferedReader lines = new BufferedReader(new InputStreamReader(System.in));
    for (String key = lines.readLine(); key != null; key = lines.readLine()) {
      while (!write(client, key)) {}
      System.out.println(key);
    }
    client.close();
    System.exit(0);
  }

  /** A call to an address where nobody listens stays open for ever in this client. */
  private static boolean write(Client client, String key) throws Exception {
    try {
      client.getKVClient().put(bytes(key), bytes("x")).get(5, TimeUnit.SECONDS);
      return true;
    } catch (TimeoutException late) {
      return false;
    }
  }

  private static ByteSequence bytes(String text) {
    return ByteSequence.from(text, StandardCharsets.UTF_8);
  }
}

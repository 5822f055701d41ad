import io.etcd.jetcd.ByteSequence;
import io.etcd.jetcd.Client;
import io.etcd.jetcd.ClientBuilder;
import io.etcd.jetcd.KeyValue;
import io.etcd.jetcd.Watch;
import io.etcd.jetcd.election.LeaderKey;
import io.etcd.jetcd.election.LeaderResponse;
import io.etcd.jetcd.Election;
import io.etcd.jetcd.kv.TxnResponse;
import io.etcd.jetcd.lease.LeaseKeepAliveResponse;
import io.etcd.jetcd.op.Cmp;
import io.etcd.jetcd.op.CmpTarget;
import io.etcd.jetcd.op.Op;
import io.etcd.jetcd.options.DeleteOption;
import io.etcd.jetcd.options.GetOption;
import io.etcd.jetcd.options.LeaseOption;
import io.etcd.jetcd.options.PutOption;
import io.etcd.jetcd.options.WatchOption;
import io.etcd.jetcd.support.CloseableClient;
import io.etcd.jetcd.watch.WatchEvent;
import io.etcd.jetcd.watch.WatchResponse;
import io.grpc.stub.StreamObserver;
import java.io.ByteArrayOutputStream;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import java.util.stream.Collectors;
import java.util.stream.Stream;

/**
 * Everyday programs on jetcd 0.8.6, as it is published. Prints what happened, with revisions relative to its start and without ids.
 * The server must be empty.
 */
public final class Program {
  private static Client client;
  private static long base;

  public static void main(String[] args) throws Exception {
    String[] endpoints = Stream.of(System.getenv("ETCD_ENDPOINTS").split(",")).map(each -> "http://" + each).toArray(String[]::new);
    String user = System.getenv("ETCD_USER");
    ClientBuilder builder = Client.builder().endpoints(endpoints);
    client = (user == null ? builder : builder.user(bytes(user)).password(bytes(user))).build();
    services();
    keys();
    transactions();
    watches();
    lock();
    election();
    maintenance();
    client.close();
    System.exit(0);
  }

  private static void part(String name) throws Exception {
    System.out.println("== " + name);
    base = get(client.getKVClient().get(bytes("start"))).getHeader().getRevision();
  }

  private static ByteSequence bytes(String text) {
    return ByteSequence.from(text, StandardCharsets.UTF_8);
  }

  /** A call to an address where nobody listens stays open for ever in this client. */
  private static <T> T get(CompletableFuture<T> call) throws Exception {
    return call.get(30, TimeUnit.SECONDS);
  }

  private static String refusal(CompletableFuture<?> call) throws Exception {
    try {
      get(call);
      return "no error";
    } catch (ExecutionException error) {
      return error.getCause().getMessage();
    }
  }

  private static String show(KeyValue kv) {
    return kv.getKey() + "=" + kv.getValue() + " v" + kv.getVersion() + " created +" + Math.max(0, kv.getCreateRevision() - base) + " changed +"
        + (kv.getModRevision() - base) + (kv.getLease() == 0 ? "" : " leased");
  }

  private static String show(List<KeyValue> kvs) {
    return kvs.stream().map(Program::show).collect(Collectors.joining("; "));
  }

  /** Collects what a watch is told. */
  private static final class Told implements Watch.Listener {
    private final BlockingQueue<Object> queue = new LinkedBlockingQueue<>();

    @Override
    public void onNext(WatchResponse response) {
      queue.addAll(response.getEvents());
    }

    @Override
    public void onError(Throwable error) {
      queue.add(error);
    }

    @Override
    public void onCompleted() {
    }

    String next(int count) throws Exception {
      List<String> lines = new ArrayList<>();
      for (int i = 0; i < count; i++) {
        Object news = queue.poll(60, TimeUnit.SECONDS);
        if (news instanceof WatchEvent) {
          WatchEvent event = (WatchEvent) news;
          lines.add(event.getEventType() + " " + show(event.getKeyValue()));
        } else {
          lines.add(String.valueOf(news));
        }
      }
      return String.join("\n", lines);
    }
  }

  private static void services() throws Exception {
    part("status, lease, put, watch by prefix");
    long lease = get(client.getLeaseClient().grant(30)).getID();
    Told told = new Told();
    ByteSequence prefix = bytes("services/");
    Watch.Watcher watcher = client.getWatchClient().watch(prefix, WatchOption.builder().isPrefix(true).withRevision(base + 1).build(), told);
    get(client.getKVClient().put(bytes("services/7"), bytes("10.0.0.7"), PutOption.builder().withLeaseId(lease).build()));
    System.out.println(show(get(client.getKVClient().get(prefix, GetOption.builder().isPrefix(true).build())).getKvs()));
    BlockingQueue<Long> renewals = new LinkedBlockingQueue<>();
    CloseableClient keeping = client.getLeaseClient().keepAlive(lease, new StreamObserver<LeaseKeepAliveResponse>() {
      @Override
      public void onNext(LeaseKeepAliveResponse response) {
        renewals.add(response.getTTL());
      }

      @Override
      public void onError(Throwable error) {
      }

      @Override
      public void onCompleted() {
      }
    });
    System.out.println("renewed for " + renewals.poll(60, TimeUnit.SECONDS));
    keeping.close();
    var left = get(client.getLeaseClient().timeToLive(lease, LeaseOption.builder().withAttachedKeys().build()));
    System.out.println("granted " + left.getGrantedTTL() + " keys " + left.getKeys());
    get(client.getLeaseClient().revoke(lease));
    System.out.println(told.next(2));
    watcher.close();
    System.out.println("renew: " + refusal(client.getLeaseClient().keepAliveOnce(lease)));
  }

  private static void keys() throws Exception {
    part("keys");
    for (String key : new String[] {"b", "a", "c"}) {
      get(client.getKVClient().put(bytes("k/" + key), bytes(key)));
    }
    var some = get(client.getKVClient().get(bytes("k/"), GetOption.builder().isPrefix(true).withLimit(2)
        .withSortField(GetOption.SortTarget.MOD).withSortOrder(GetOption.SortOrder.DESCEND).build()));
    System.out.println(show(some.getKvs()) + " of " + some.getCount() + ", more: " + some.isMore());
    System.out.println("no key: " + refusal(client.getKVClient().put(ByteSequence.EMPTY, bytes("x"))));
    System.out.println("future: " + refusal(client.getKVClient().get(bytes("k/a"), GetOption.builder().withRevision(base + 1000).build())));
    var gone = get(client.getKVClient().delete(bytes("k/"), DeleteOption.builder().isPrefix(true).withPrevKV(true).build()));
    System.out.println("deleted " + gone.getDeleted() + ": " + show(gone.getPrevKvs()));
  }

  private static void transactions() throws Exception {
    part("transactions");
    for (int i = 0; i < 2; i++) {
      TxnResponse answer = get(client.getKVClient().txn().If(new Cmp(bytes("t/a"), Cmp.Op.EQUAL, CmpTarget.createRevision(0)))
          .Then(Op.put(bytes("t/a"), bytes("1"), PutOption.DEFAULT)).Else(Op.get(bytes("t/a"), GetOption.DEFAULT)).commit());
      System.out.println(answer.isSucceeded() + ", puts " + answer.getPutResponses().size() + ", gets " + answer.getGetResponses().size());
    }
  }

  private static void watches() throws Exception {
    part("watches");
    get(client.getKVClient().put(bytes("w/a"), bytes("1")));
    get(client.getKVClient().delete(bytes("w/a")));
    Told past = new Told();
    Watch.Watcher watcher = client.getWatchClient().watch(bytes("w/a"), WatchOption.builder().withRevision(base + 1).withPrevKV(true).build(), past);
    System.out.println(past.next(2));
    watcher.close();
    get(client.getKVClient().compact(base + 2));
    Told behind = new Told();
    client.getWatchClient().watch(bytes("w/a"), WatchOption.builder().withRevision(base + 1).build(), behind);
    System.out.println(behind.next(1));
  }

  private static void lock() throws Exception {
    part("lock");
    long one = get(client.getLeaseClient().grant(30)).getID();
    long other = get(client.getLeaseClient().grant(30)).getID();
    ByteSequence held = get(client.getLockClient().lock(bytes("mutex"), one)).getKey();
    var waiting = client.getLockClient().lock(bytes("mutex"), other);
    while (get(client.getKVClient().get(bytes("mutex"), GetOption.builder().isPrefix(true).build())).getCount() < 2) {
      Thread.onSpinWait();
    }
    System.out.println("waits: " + !waiting.isDone());
    get(client.getLockClient().unlock(held));
    get(client.getLockClient().unlock(get(waiting).getKey()));
    System.out.println("left: " + get(client.getKVClient().get(bytes("mutex"), GetOption.builder().isPrefix(true).build())).getCount());
  }

  private static void election() throws Exception {
    part("election");
    Election election = client.getElectionClient();
    ByteSequence office = bytes("office");
    long lease = get(client.getLeaseClient().grant(30)).getID();
    BlockingQueue<String> leaders = new LinkedBlockingQueue<>();
    election.observe(office, new Election.Listener() {
      @Override
      public void onNext(LeaderResponse response) {
        leaders.add(response.getKv().getValue().toString());
      }

      @Override
      public void onError(Throwable error) {
      }

      @Override
      public void onCompleted() {
      }
    });
    LeaderKey leader = get(election.campaign(office, lease, bytes("a"))).getLeader();
    System.out.println("observed: " + leaders.poll(60, TimeUnit.SECONDS));
    get(election.proclaim(leader, bytes("b")));
    System.out.println("observed: " + leaders.poll(60, TimeUnit.SECONDS));
    System.out.println("leader: " + get(election.leader(office)).getKv().getValue());
    get(election.resign(leader));
    System.out.println("no leader: " + refusal(election.leader(office)));
  }

  private static void maintenance() throws Exception {
    part("cluster and maintenance");
    var members = get(client.getClusterClient().listMember()).getMembers();
    System.out.println("every member has a name and addresses: "
        + members.stream().allMatch(member -> !member.getName().isEmpty() && !member.getClientURIs().isEmpty()));
    var address = members.get(0).getClientURIs().get(0).toString();
    System.out.println("has a leader: " + (get(client.getMaintenanceClient().statusMember(address)).getLeader() != 0));
    System.out.println("same hash: " + (get(client.getMaintenanceClient().hashKV(address, 0)).getHash()
        == get(client.getMaintenanceClient().hashKV(address, 0)).getHash()));
    System.out.println("alarms: " + get(client.getMaintenanceClient().listAlarms()).getAlarms().size());
    get(client.getMaintenanceClient().defragmentMember(address));
    ByteArrayOutputStream file = new ByteArrayOutputStream();
    get(client.getMaintenanceClient().snapshot(file));
    System.out.println("snapshot: pages and a checksum: " + (file.size() % 512 == 32));
  }
}

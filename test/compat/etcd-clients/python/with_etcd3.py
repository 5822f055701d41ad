"""Everyday programs on python's etcd3 0.12.0, as it is published.

Prints what happened, with revisions relative to its start and without ids: ETCD_ENDPOINTS=127.0.0.1:2379 python with_etcd3.py
The server must be empty.
"""
import os
import queue
import tempfile
import threading

import etcd3

host, port = os.environ["ETCD_ENDPOINTS"].split(",")[0].rsplit(":", 1)
user = os.environ.get("ETCD_USER")


def connect():
    made = etcd3.client(host=host, port=int(port), timeout=30, user=user, password=user)
    # It sends the token in two ways, and gRPC refuses this one without TLS
    # (findings/python-etcd3-with-a-user-cannot-call-without-tls.sh).
    made.call_credentials = made.watcher._credentials = None
    return made


client = connect()
PATIENCE = 60


def refusal(call, *args, **options):
    try:
        call(*args, **options)
        return "no error"
    except Exception as error:  # whatever it is, it is what a program sees
        return type(error).__name__


def part(name):
    print("==", name)
    return client.status().raft_index and client.get_response("start").header.revision


def show(value, kv, base):
    leased = " leased" if kv.lease_id else ""
    return (f"{kv.key.decode()}={value.decode()} v{kv.version} created +{kv.create_revision - base}"
            f" changed +{kv.mod_revision - base}{leased}")


base = part("status, lease, put, watch by prefix")
status = client.status()
print("has a leader:", status.leader is not None)
lease = client.lease(30)
events, cancel = client.watch_prefix("services/")
client.put("services/7", '{"host":"10.0.0.7"}', lease)
print([show(value, kv, base) for value, kv in client.get_prefix("services/")])
lease.revoke()
for _ in range(2):
    event = next(events)
    print(type(event).__name__, event.key.decode(), event.value.decode(), f"+{event.mod_revision - base}")
cancel()

base = part("keys")
for i, key in enumerate("bac"):
    client.put(f"k/{key}", str(i))
print([kv.key.decode() for _, kv in client.get_prefix("k/", sort_order="descend", sort_target="mod")])
print([kv.key.decode() for _, kv in client.get_range("k/a", "k/c")])
print("missing:", client.get("k/none"))
print("before:", client.put("k/a", "new", prev_kv=True).prev_kv.value.decode())
print("created:", client.put_if_not_exists("k/a", "x"), client.put_if_not_exists("k/d", "x"))
print("replaced:", client.replace("k/a", "old", "x"), client.replace("k/a", "new", "newer"))
print("deleted:", client.delete("k/a"), client.delete("k/a"), client.delete_prefix("k/").deleted)

base = part("transactions")
for _ in range(2):
    print(client.transaction(
        compare=[client.transactions.create("t/a") == 0],
        success=[client.transactions.put("t/a", "1")],
        failure=[client.transactions.get("t/a"), client.transactions.delete("t/a")],
    )[0])
print("left:", client.get("t/a")[0])

base = part("leases")
lease = client.lease(100)
client.put("l/a", "1", lease)
print("granted", lease.granted_ttl, "left more than 90:", lease.remaining_ttl > 90, "keys", list(lease.keys))
print("renewed for", [answer.TTL for answer in lease.refresh()])
lease.revoke()
print("left:", client.get("l/a"), "renewed for", [answer.TTL for answer in lease.refresh()])
print("put:", refusal(client.put, "l/a", "1", lease))

base = part("watches")
told = queue.Queue()
watch = client.add_watch_prefix_callback("w/", told.put)
client.put("w/a", "1")
client.put("w/a", "2")
client.delete("w/a")
seen = []
while len(seen) < 3:
    seen += told.get(timeout=PATIENCE).events
print([type(event).__name__ for event in seen])
client.cancel_watch(watch)
events, cancel = client.watch("w/a", start_revision=base + 2)
print([next(events).mod_revision - base for _ in range(2)])
cancel()
client.compact(base + 3, physical=True)
events, cancel = client.watch("w/a", start_revision=base + 1)
print("compacted:", refusal(next, events))

base = part("lock")
holders, most, turns = 0, 0, 0


def work():
    global holders, most, turns
    other = connect()
    for _ in range(2):
        with other.lock("mutex", ttl=30):
            holders += 1
            most = max(most, holders)
            turns += 1
            holders -= 1
    other.close()


workers = [threading.Thread(target=work) for _ in range(3)]
for worker in workers:
    worker.start()
for worker in workers:
    worker.join(PATIENCE)
print(turns, "turns, at most", most, "at a time")

base = part("cluster and maintenance")
members = list(client.members)
print("every member has a name and addresses:", all(m.name and m.client_urls and m.peer_urls for m in members))
print("alarms:", len(list(client.list_alarms())))
print("hash:", refusal(lambda: client.hash() == client.hash() or 1 / 0))
client.defragment()
with tempfile.TemporaryFile() as file:
    client.snapshot(file)
    print("snapshot: pages and a checksum:", file.tell() % 512 == 32)
client.close()

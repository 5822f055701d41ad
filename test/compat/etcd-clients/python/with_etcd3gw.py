"""Everyday programs on python's etcd3gw 2.7.0, which speaks to the JSON gateway.

Prints what happened, without ids: ETCD_ENDPOINTS=127.0.0.1:2379 python with_etcd3gw.py
The server must be empty.
"""
import os

import etcd3gw
from etcd3gw.utils import _encode

host, port = os.environ["ETCD_ENDPOINTS"].split(",")[0].rsplit(":", 1)
client = etcd3gw.client(host=host, port=int(port), timeout=30)


def refusal(call, *args, **options):
    try:
        call(*args, **options)
        return "no error"
    except Exception as error:  # whatever it is, it is what a program sees
        return type(error).__name__


print("== status, lease, put, watch by prefix")
print("version:", client.status()["version"].split(".")[0])
lease = client.lease(30)
events, cancel = client.watch_prefix("services/")
client.put("services/7", '{"host":"10.0.0.7"}', lease)
print([(value, kv["key"], kv["version"]) for value, kv in client.get_prefix("services/")])
print("keys", lease.keys(), "renewed for", lease.refresh(), "left more than 20:", lease.ttl() > 20)
lease.revoke()
for _ in range(2):
    event = next(events)
    print(event.get("type", "PUT"), event["kv"]["key"])
cancel()
print("a lease that is gone:", lease.refresh(), lease.ttl(), refusal(client.put, "x", "1", lease))

print("== keys")
for i, key in enumerate("bac"):
    client.put(f"k/{key}", str(i))
print([kv["key"] for _, kv in client.get_prefix("k/", sort_order="descend", sort_target="mod")])
print("missing:", client.get("k/none"))
print("created:", client.create("k/a", "x"), client.create("k/d", "x"))
print("replaced:", client.replace("k/a", "old", "x"), client.replace("k/a", "1", "2"))
print("deleted:", client.delete("k/a"), client.delete("k/a"), client.delete_prefix("k/"))

print("== transactions")
key = _encode("t/a")
for _ in range(2):
    answer = client.transaction({
        "compare": [{"key": key, "result": "EQUAL", "target": "CREATE", "create_revision": 0}],
        "success": [{"request_put": {"key": key, "value": _encode("1")}}],
        "failure": [{"request_range": {"key": key}}],
    })
    print(answer.get("succeeded", False), [sorted(response) for response in answer["responses"]])

print("== lock")
with client.lock("mutex", ttl=30) as lock:
    print("held:", lock.is_acquired(), "by another:", client.lock("mutex", ttl=30).acquire())
print("held:", lock.is_acquired())

print("== members")
print("every member has a name and addresses:", all(m["name"] and m["clientURLs"] for m in client.members()))

"""Patroni's store of cluster state: two nodes of a PostgreSQL cluster elect a primary, lose it, and elect again.

Prints what happened: ETCD_ENDPOINTS=127.0.0.1:2379 python with_patroni.py
The server must be empty. No PostgreSQL runs: this is the module with which Patroni speaks to etcd, as it is published.
"""
import os
import time

from patroni.dcs import get_dcs


def node(name):
    return get_dcs({
        "scope": "main", "namespace": "/service/", "name": name, "ttl": 5, "loop_wait": 1, "retry_timeout": 3,
        "etcd3": {"hosts": os.environ["ETCD_ENDPOINTS"].split(",")},
    })


def wait(what):
    end = time.monotonic() + 60
    while not what():
        if time.monotonic() > end:
            raise TimeoutError
        time.sleep(0.05)


a, b = node("a"), node("b")
print("new cluster:", a.get_cluster().is_empty())
print("initializes:", bool(a.initialize(create_new=True)), bool(b.initialize(create_new=True)))
print("system id kept:", bool(a.initialize(create_new=False, sysid="7")))
print("configured:", a.set_config_value('{"ttl":5,"loop_wait":1}'))
for each in (a, b):
    print("member:", each.touch_member({"state": "running", "conn_url": f"postgres://{each._name}:5432/postgres"}))
print("leads:", bool(a.attempt_to_acquire_leader()), bool(b.attempt_to_acquire_leader()))
wait(lambda: b.get_cluster().leader_name == "a")
cluster = a.get_cluster()
names = sorted(member.name for member in cluster.members)
print("seen:", names, cluster.leader_name, cluster.initialize, cluster.config.data)
print("renews:", a.update_leader(cluster, 42, None, None))
wait(lambda: b.get_cluster().status.last_lsn == 42)
print("status:", b.get_cluster().status.last_lsn)
print("not changed behind its back:", a.set_config_value("{}", "1"))
print("failover asked for:", b.manual_failover("a", "b"))
wait(lambda: a.get_cluster().failover is not None)
print("asked of:", a.get_cluster().failover.candidate)
print("synchronous:", bool(a.write_sync_state("a", ["b"], 1)))

# The primary is gone without a word: its lease ends, and the other takes over.
wait(lambda: b.get_cluster().is_unlocked())
print("leader after its lease:", b.get_cluster().leader_name)
wait(lambda: b.attempt_to_acquire_leader())
wait(lambda: b.get_cluster().leader_name == "b")
print("leads now:", b.get_cluster().leader_name)
print("steps down:", b.delete_leader(b.get_cluster().leader))
wait(lambda: b.get_cluster().is_unlocked())
print("history:", b.set_history_value("[]"))
print("removed:", bool(b.delete_cluster()))
wait(lambda: b.get_cluster().is_empty())
print("empty again", flush=True)
# Its threads watch on.
os._exit(0)

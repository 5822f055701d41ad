"""Logs in, and writes a key for each line on stdin. See test/compat/etcd-clients/auth-failover.ts."""
import os
import sys
import time

import etcd3

host, port = os.environ["ETCD_ENDPOINTS"].split(",")[0].rsplit(":", 1)
user = os.environ["ETCD_USER"]
client = etcd3.client(host=host, port=int(port), timeout=5, user=user, password=user)
# It sends the token in two ways, and gRPC refuses this one without TLS
# (findings/python-etcd3-with-a-user-cannot-call-without-tls.sh).
client.call_credentials = None

for line in sys.stdin:
    while True:
        try:
            client.put(line.strip(), "x")
            break
        except (etcd3.exceptions.ConnectionFailedError, etcd3.exceptions.ConnectionTimeoutError):
            time.sleep(0.1)
    print(line, end="", flush=True)

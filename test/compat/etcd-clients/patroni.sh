#!/usr/bin/env bash
# Patroni with PostgreSQL on a quorate cluster: `bash test/compat/etcd-clients/patroni.sh`, after `npm ci`. Two databases start. Then the leading one is
# killed together with its Patroni, and the other one takes over. It needs PostgreSQL 15, Python with venv, and curl. Where root runs it, the
# user `postgres` runs the databases, so this user must be able to run `PYTHON`.
set -euo pipefail
root=$(cd "$(dirname "$0")/../../.." && pwd)
bin=${PG_BIN:-/usr/lib/postgresql/15/bin}
dir=$(mktemp -d)
pids=()
finish() {
  kill "${pids[@]}" 2>/dev/null || true
  # Without this, bash tells of each process that it has ended.
  wait 2>/dev/null || true
  for i in 0 1; do "${as_owner[@]}" "$bin/pg_ctl" -D "$dir/pg$i/data" stop -m immediate > /dev/null 2>&1 || true; done
  rm -rf "$dir"
}
as_owner=(env)
trap finish EXIT

"${PYTHON:-/usr/bin/python3}" -m venv "$dir/venv"
"$dir/venv/bin/pip" install -q --disable-pip-version-check "patroni[etcd3]==4.1.4" "psycopg[binary]==3.3.6"

node "$root/quorate.js" cluster --base-port 0 --dir "$dir/quorate" --json > "$dir/ready.json" 2> "$dir/quorate.log" &
pids+=($!)
until [ -s "$dir/ready.json" ]; do sleep 0.1; done
hosts=$(node -p 'JSON.parse(fs.readFileSync(process.argv[1])).members.map((m) => m.clientUrl.slice(5)).join()' "$dir/ready.json")
echo "quorate: $hosts"

if [ "$(id -u)" -eq 0 ]; then
  as_owner=(setpriv --reuid postgres --regid postgres --clear-groups)
  chmod 755 "$dir"
fi
read -r -a port <<< "$(node -e '
  const servers = Array.from({ length: 4 }, () => require("node:net").createServer().listen(0, "127.0.0.1"));
  setTimeout(() => { console.log(servers.map((server) => server.address().port).join(" ")); process.exit(); }, 50)')"
for i in 0 1; do
  mkdir "$dir/pg$i"
  [ "$(id -u)" -ne 0 ] || chown postgres "$dir/pg$i"
  cat > "$dir/pg$i.yml" <<YML
scope: shop
name: pg$i
restapi: { listen: "127.0.0.1:${port[i]}", connect_address: "127.0.0.1:${port[i]}" }
etcd3: { hosts: "$hosts" }
bootstrap:
  dcs: { ttl: 20, loop_wait: 2, retry_timeout: 5 }
  initdb: [{ encoding: UTF8 }]
postgresql:
  listen: "127.0.0.1:${port[i + 2]}"
  connect_address: "127.0.0.1:${port[i + 2]}"
  data_dir: $dir/pg$i/data
  bin_dir: $bin
  pgpass: $dir/pg$i/pgpass
  authentication:
    superuser: { username: postgres, password: secret }
    replication: { username: replicator, password: secret }
  parameters: { unix_socket_directories: "$dir/pg$i" }
  pg_hba: ["local all all trust", "host all all 127.0.0.1/32 md5", "host replication replicator 127.0.0.1/32 md5"]
YML
  (cd "$dir/pg$i" && exec "${as_owner[@]}" "$dir/venv/bin/patroni" "$dir/pg$i.yml") > "$dir/pg$i.log" 2>&1 &
  patroni[i]=$!
  pids+=($!)
done

# Fails after a minute.
wait_for() {
  for _ in $(seq 300); do if "$@" > /dev/null 2>&1; then return; fi; sleep 0.2; done
  echo "waited too long for: $*" >&2
  tail -n 5 "$dir"/*.log >&2
  exit 1
}
# Whether Patroni calls database $1 the leader, or a replica.
is() { curl -fso /dev/null "http://127.0.0.1:${port[$1]}/$2"; }
sql() { PGPASSWORD=secret "$bin/psql" -h 127.0.0.1 -p "${port[$1 + 2]}" -U postgres -d postgres -Atqc "$2"; }
has_orders() { [ "$(sql "$1" "select count(*) from orders")" = "$2" ]; }
anybody_leads() { is 0 leader || is 1 leader; }

wait_for anybody_leads
if is 0 leader; then first=0; else first=1; fi
other=$((1 - first))
wait_for is "$other" replica
sql "$first" "create table orders (id int); insert into orders values (1)"
wait_for has_orders "$other" 1
echo "pg$first leads, and pg$other follows"

kill -9 "${patroni[first]}"
wait "${patroni[first]}" 2>/dev/null || true
"${as_owner[@]}" "$bin/pg_ctl" -D "$dir/pg$first/data" stop -m immediate > /dev/null
began=$(date +%s%N)
wait_for is "$other" leader
echo "pg$first was killed. pg$other leads after $((($(date +%s%N) - began) / 1000000)) ms. The lease lasts 20 s"
# The database accepts writes a moment later.
wait_for sql "$other" "insert into orders values (2)"
has_orders "$other" 2
echo "no order is lost"

# Sets the scene for the commands of the manual, in the namespaces of pages.py.
#
# The machines cache-1 to cache-3 and standby-1 are the loopback addresses 127.0.0.1 to 127.0.0.4. Each has its own /var/lib.

set -eo pipefail
# Without it, the lines below would delete files of the real /etc.
: "${SCENE:?only pages.py may run this}"
NAMES=(- cache-1 cache-2 cache-3 standby-1)
CONFIG=/etc/hypercache/hypercache.toml
KEYS=1000

# An /etc and an /mnt that the pages may change. Unreadable files are not needed.
cp -r /etc "$SCENE/etc" 2>/dev/null || true
mount --bind "$SCENE/etc" /etc
mount -t tmpfs none /mnt
rm -rf /etc/hosts /etc/group /etc/hypercache
mkdir /etc/hypercache
echo 'hypercache:x:0:' > /etc/group
echo '127.0.0.1 localhost' > /etc/hosts
for machine in 1 2 3 4; do
  echo "127.0.0.$machine ${NAMES[machine]}" >> /etc/hosts
  mkdir "$SCENE/$machine"
done

# The following commands run on this machine.
on() { MACHINE=$1; mount --bind "$SCENE/$1" /var/lib; }

start() {
  for machine; do
    local flags=(--config "$CONFIG")
    [ "$machine" = 4 ] && flags=(--dir /var/lib/hypercache --requirepass PASSWORD)
    unshare --mount sh -c 'mount --bind "$0" /var/lib && exec "$@"' "$SCENE/$machine" \
      hypercache server "${flags[@]}" --node-id "${NAMES[machine]}" --bind "127.0.0.$machine" \
      --daemonize yes --pidfile "$SCENE/$machine.pid" --logfile "$SCENE/$machine.log"
  done
}

signal() {
  [ -f "$SCENE/$2.pid" ] || return 0
  local pid; pid=$(cat "$SCENE/$2.pid")
  kill "-$1" "$pid"
  while [ -e "/proc/$pid/exe" ]; do sleep 0.1; done
  rm -f "$SCENE/$2.pid"
}
crash() { for machine; do signal KILL "$machine"; done; }
lose() { crash "$@"; for machine; do rm -rf "${SCENE:?}/$machine/"*; done; }

redis() { REDISCLI_AUTH=PASSWORD redis-cli --raw -h "$@"; }
status() { HYPERCACHE_REQUIREPASS=PASSWORD hypercache cluster status --http cache-1:8080; }
await_down() { until [ "$(status | awk -v name="cache-$1" '$1 == name { print $2 }')" = down ]; do sleep 0.2; done; }
await_ready() { for machine; do until hypercache cluster ready --http "127.0.0.$machine:8080"; do sleep 0.2; done; done; }
await_no_quorum() { until (status || true) | grep 'NO QUORUM' > /dev/null; do sleep 0.2; done; }

write_keys() { await_ready 1 2 3; redis cache-1 EVAL "for i = 1, $KEYS do redis.call('SET', 'key:' .. i, i) end" 0; }
check_keys() {
  local right; right=$(redis "$1" EVAL_RO "local n = 0 for i = 1, $KEYS do n = n + (redis.call('GET', 'key:' .. i) == tostring(i) and 1 or 0) end return n" 0)
  [ "$right" = $KEYS ] || { echo "$1 has $right of $KEYS keys"; return 1; }
}

# Leaves a backup in the directory $1, with the name that the schedule would give it.
scheduled_backup() {
  local id; id=$(status | sed -n 's/^cluster \([0-9a-f]*\) .*/\1/p')
  mkdir -p "$1"
  hypercache backup "$1/hypercache-$(date -u +%Y%m%dT%H%M%SZ)-$id-n1-h0-k$KEYS.rdb" --from cache-1:6379 --requirepass PASSWORD
}

start_standby() {
  start 4
  await_ready 4
  redis standby-1 CONFIG SET masterauth PASSWORD
  redis standby-1 REPLICAOF cache-1 6379
  until redis standby-1 INFO replication | grep master_link_status:up > /dev/null; do sleep 0.2; done
}

sudo() { [ "$1" != -E ] || shift; "$@"; }

systemctl() {
  case "$*" in
    'start hypercache') start "$MACHINE" ;;
    'stop hypercache') signal TERM "$MACHINE" ;;
    'restart hypercache') signal TERM "$MACHINE"; start "$MACHINE" ;;
    *) echo "no stand-in for systemctl $*"; return 1 ;;
  esac
}

# The server is already built, and this is a part of `cargo xtask`.
cargo() {
  case "$*" in
    'run --release -- demo')
      hypercache demo > "$SCENE/demo.log" &
      until grep -q 'The cluster is up' "$SCENE/demo.log"; do kill -0 $!; sleep 0.2; done ;;
    'xtask test') ;;
    *) echo "no stand-in for cargo $*"; return 1 ;;
  esac
}

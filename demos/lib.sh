# Shared by the demos: brokers in a folder of their own, which is gone at the end, and checks of what commands say.
# KLAMM_BIN names the binary; by default it is built from this folder.
# A demo may set `http` for its broker's HTTP address.
set -euo pipefail
root=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)
if [ -z "${KLAMM_BIN:-}" ]; then
  (cd "$root" && cargo build)
  KLAMM_BIN=${CARGO_TARGET_DIR:-$root/target}/debug/klamm
fi

folder=$(mktemp -d)
pids=()
declare -A process
end() {
  [ ${#pids[@]} -eq 0 ] || kill "${pids[@]}" 2> /dev/null || true
  wait
  rm -rf "$folder"
}
trap end EXIT

klamm() { "$KLAMM_BIN" "$@"; }

say() { printf '\n# %s\n' "$*"; }

# Runs a line of the shell, and shows it with what it says.
show() {
  printf '$ %s\n' "$1"
  told=$(eval "$1")
  printf '%s\n' "$told"
}

# The same, and it must say this.
expect() {
  show "$1"
  [ "$told" = "$2" ] || { printf 'this should have been:\n%s\n' "$2" >&2; exit 1; }
}

# start NAME ARGUMENT...: starts a broker and does not wait for it; its log is in $folder/NAME.log.
start() {
  printf '$ klamm serve %s &\n' "${*:2}"
  # What the shell says of Klamm is for other brokers.
  local name without=()
  for name in $(compgen -e KLAMM_); do without+=(-u "$name"); done
  # `ready` may look before the new process has opened the log.
  : > "$folder/$1.log"
  env "${without[@]}" "$KLAMM_BIN" serve --listen 127.0.0.1:0 --http "${http:-}" -c klamm.log=warn -c group.initial.rebalance.delay.ms=0 "${@:2}" \
    > "$folder/$1.log" 2>&1 &
  pids+=($!)
  process[$1]=$!
}

# ready NAME: waits until a broker serves, and has the commands talk to it.
ready() {
  for _ in $(seq 600); do
    address=$(sed -n 's/^Klamm is ready on \([^ ]*\) .*/\1/p' "$folder/$1.log")
    [ -z "$address" ] || { export KLAMM_BOOTSTRAP=$address; return; }
    kill -0 "${process[$1]}" 2> /dev/null || break
    sleep 0.1
  done
  cat "$folder/$1.log" >&2
  exit 1
}

# free_ports COUNT: ports that nobody uses now.
free_ports() {
  python3 - "$1" << 'EOF'
import contextlib, random, socket, sys
held = []
# Below the ports that the system gives out, and above those of the tests.
for port in random.sample(range(30000, 31000), 1000):
    if len(held) < int(sys.argv[1]):
        with contextlib.suppress(OSError):
            held.append(socket.create_server(("127.0.0.1", port)))
print(*(one.getsockname()[1] for one in held))
EOF
}

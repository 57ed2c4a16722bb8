# shellcheck shell=bash
# The Cargo commands of ./test. docs/adr/0084-two-quick-commands.md has the reasons.
#
# There are three builds:
#   default  that of `cargo run`, with the tests and their tools added
#   sim      the simulator with planted bugs; the broker's crates are optimised (optimised.toml)
#   full     the crates and tests of the optional features

optional_crates="klamm-postgres klamm-sql klamm-sql-core klamm-store-slatedb klamm-store-tikv"
all_features=klamm/onnx,klamm/slatedb,klamm/tikv,klamm/traces
shared_variables+=(optional_crates all_features)

# The functions use_... set the environment of a build. Call them in a subshell: tests that run Cargo must not inherit it.
use_unoptimised_tests() { export RUSTC_WRAPPER=${RUSTC_WRAPPER:-$PWD/testing/runner/rustc}; }

# use_target_directory NAME: keeps a build's binaries apart from those of the same names. The intermediate files are shared.
use_target_directory() { export CARGO_BUILD_BUILD_DIR=$CARGO_TARGET_DIR CARGO_TARGET_DIR=$CARGO_TARGET_DIR/$1 CARGO_BUILD_INCREMENTAL=false; }

use_clippy_as_compiler() {
  RUSTC_WORKSPACE_WRAPPER=$(rustc --print sysroot)/bin/clippy-driver
  # Cargo records the path of clippy's configuration. With the clone's own file, each new clone would build everything again.
  export RUSTC_WORKSPACE_WRAPPER CLIPPY_CONF_DIR=$CARGO_TARGET_DIR/clippy
  cmp -s clippy.toml "$CLIPPY_CONF_DIR/clippy.toml" || install -D -m 644 clippy.toml "$CLIPPY_CONF_DIR/clippy.toml"
  use_unoptimised_tests
}

# Prints the arguments that select the workspace without the optional crates.
default_selection() {
  # shellcheck disable=SC2086 # one argument for each crate
  printf ' --exclude %s' $optional_crates
  echo " --workspace ${CI:+--locked}"
}

# Prints the arguments that select klamm with all features, and the optional crates.
full_selection() {
  # shellcheck disable=SC2086 # one argument for each crate
  printf ' --package %s' klamm $optional_crates
  echo " --features $all_features ${CI:+--locked}"
}

nextest() { testing/conformance/setup nextest && "$KLAMM_CACHE/nextest/bin/cargo-nextest" nextest "$@"; }

# list_tests NAME ARGUMENT...: builds tests and records where they are, so that running them does not wait for Cargo's lock.
list_tests() {
  mkdir -p "$KLAMM_CACHE/tests" &&
    cargo metadata --format-version 1 --no-deps > "$KLAMM_CACHE/tests/$1.packages.json" &&
    nextest list "${@:2}" --list-type binaries-only --message-format json > "$KLAMM_CACHE/tests/$1.binaries.json"
}

# run_tests NAME ARGUMENT...: includes the tests that are ignored because they need a server or a tool.
run_tests() {
  local selected=(--run-ignored all)
  [[ " $* " != *" --run-ignored "* ]] || selected=()
  nextest run --cargo-metadata "$KLAMM_CACHE/tests/$1.packages.json" --binaries-metadata "$KLAMM_CACHE/tests/$1.binaries.json" \
    "${selected[@]}" "${@:2}"
}

# build_binary PATH CARGO_COMMAND...: fails if Cargo puts the binary elsewhere, because the tests would then run an old one.
build_binary() {
  local messages
  messages=$("${@:2}" --message-format json-render-diagnostics) || return
  [[ $messages == *"\"executable\":\"$1\""* ]] || { echo "Cargo did not build $1; remove build.target from its configuration"; return 1; }
}

# default_cargo COMMAND ARGUMENT...
default_cargo() (
  use_unoptimised_tests
  read -ra arguments <<< "$(default_selection)"
  cargo "$1" "${arguments[@]}" "${@:2}"
)

build_programs() (
  use_unoptimised_tests
  read -ra arguments <<< "$(default_selection) --test *"
  build_binary "$CARGO_TARGET_DIR/debug/klamm" cargo build "${arguments[@]}" --bins --examples &&
    list_tests programs "${arguments[@]}" --lib --bins
)

build_simulator() (
  use_target_directory sim
  default_cargo build --features klamm-sim/planted --config testing/runner/optimised.toml --bin sim
)

lint_workspace() (
  use_clippy_as_compiler
  default_cargo clippy --features klamm-sim/planted,klamm-bench/divan --all-targets --keep-going -- -D warnings
)

lint_all_features() (
  use_clippy_as_compiler
  read -ra arguments <<< "$(full_selection)"
  CARGO_BUILD_INCREMENTAL=false cargo clippy "${arguments[@]}" --all-targets --keep-going -- -D warnings
)

build_all_features() (
  use_clippy_as_compiler
  use_target_directory full
  read -ra arguments <<< "$(full_selection) --test optional --test slatedb --test tikv --lib"
  build_binary "$CARGO_TARGET_DIR/debug/klamm" cargo build "${arguments[@]}" --bins --examples && list_tests full "${arguments[@]}" || exit
  # Tests look for the stand-in for TiKV beside themselves, among the intermediate files.
  mkdir -p "$CARGO_BUILD_BUILD_DIR/debug/examples"
  ln -f "$CARGO_TARGET_DIR/debug/examples/fake_tikv" "$CARGO_BUILD_BUILD_DIR/debug/examples/"
)

# check_warnings LOG...: fails if a build printed a warning. Cargo repeats the warnings of a crate that it did not compile again.
# Its notice of dependencies that a later Rust will reject does not count.
check_warnings() {
  local log status=0
  for log in "$@"; do
    grep -q '^ *Finished ' "$log" || { echo "$log is not the log of a finished build"; status=1; }
    awk '/^warning/ && !/rejected by a future version/ { found = 1; within = 1 } /^ +(Compiling|Finished) / { within = 0 } within { print } END { exit found }' "$log" || status=1
  done
  return "$status"
}

check_docs() (
  default_cargo test --doc --no-fail-fast || exit
  use_clippy_as_compiler
  use_target_directory full
  read -ra arguments <<< "$(full_selection)"
  cargo test --doc --no-fail-fast "${arguments[@]}" || exit
  unset RUSTC_WORKSPACE_WRAPPER
  RUSTDOCFLAGS="-D warnings" cargo doc --workspace --features "klamm-sim/planted,$all_features" ${CI:+--locked} \
    --lib --bins --examples --no-deps --keep-going
)

# A build of the whole workspace unifies features, and so hides a feature that a crate forgot to ask for.
lint_other_features() (
  use_clippy_as_compiler
  export CARGO_BUILD_INCREMENTAL=false
  lint() { cargo clippy ${CI:+--locked} "$@" -- -D warnings; }
  lint --package klamm || exit                            # the features that users build
  lint --package klamm-node --no-default-features || exit # the least that a program embeds
  CC=false lint --package klamm-client || exit            # the client needs no C
  # librdkafka is C that takes minutes to build. In its place there is a library that is never linked.
  lint --manifest-path bench/rdkafka/Cargo.toml --config "target.$(rustc --print host-tuple).rdkafka.rustc-link-lib=[\"rdkafka\"]"
)

# Cargo never deletes what it built with other versions, features or flags. Above a limit, this deletes the workspace's own
# crates, and the libraries too if they fill more than half of the limit.
limit_build_cache() {
  local gigabytes_max=${KLAMM_CACHE_GB:-30}
  [[ $gigabytes_max =~ ^[0-9]+$ ]] || { echo "./test: KLAMM_CACHE_GB must be a number of gigabytes, not $gigabytes_max" >&2; return 1; }
  build_cache_exceeds $((10#$gigabytes_max * 1024)) || return 0
  echo "./test: the builds in $CARGO_TARGET_DIR/debug exceed $gigabytes_max GB (KLAMM_CACHE_GB), so they are cleaned"
  cargo clean --workspace --profile dev || return
  ! build_cache_exceeds $((10#$gigabytes_max * 512)) || cargo clean --profile dev
}

# build_cache_exceeds MEGABYTES
build_cache_exceeds() { [ -d "$CARGO_TARGET_DIR/debug" ] && (($(du -sm "$CARGO_TARGET_DIR/debug" | cut -f 1) > $1)); }

# shellcheck shell=bash
# Records which extra suites of ./test a cache has run, and the inputs with which each last passed.
# $KLAMM_CACHE/suites/NAME exists once the suite has started. It holds the hash of the inputs only if the last run passed whole.
# shellcheck disable=SC2154 # runner.sh describes the tables, and scheduler.sh has the results

declare -A suite_steps suite_inputs hash_at_start=()

load_suites() {
  local suite name members paths
  for suite in "${suites[@]}"; do
    read -r name members paths <<< "$suite"
    suite_steps[$name]=${members//,/ } suite_inputs[$name]=$paths
  done
}

is_suite_chosen() {
  local step
  for step in ${suite_steps[$1]}; do [ -n "${outcome[$step]:-}" ] || return 1; done
}

has_suite_passed() {
  local step
  for step in ${suite_steps[$1]}; do [ "${outcome[$step]}" = ok ] && [ ! -s "$logs/$step.not_run" ] || return 1; done
}

# Prints a hash of the names and contents of a suite's inputs, committed or not. Fails outside a git repository.
hash_inputs() {
  local paths file
  IFS=, read -ra paths <<< "${suite_inputs[$1]}"
  git ls-files -z --cached --others --exclude-standard -- "${paths[@]}" 2> /dev/null | LC_ALL=C sort -zu |
    while read -rd '' file; do [ ! -f "$file" ] || printf '%s\0' "$file"; done | xargs -0r sha256sum -- | sha256sum | cut -c 1-64
}

begin_suites() {
  local name
  mkdir -p "$KLAMM_CACHE/suites"
  for name in "${suites[@]%% *}"; do
    is_suite_chosen "$name" || continue
    hash_at_start[$name]=$(hash_inputs "$name") || hash_at_start[$name]=
    : > "$KLAMM_CACHE/suites/$name"
  done
}

# Records the hash from the start of the run, so an edit during the run leaves the suite outdated.
record_suites() {
  local name
  for name in "${!hash_at_start[@]}"; do
    ! has_suite_passed "$name" || echo "${hash_at_start[$name]}" > "$KLAMM_CACHE/suites/$name"
  done
}

# The suite that ran longest ago comes first, so a deadline does not starve the same suite in every run.
list_outdated_suites() {
  local name record hash
  for name in "${suites[@]%% *}"; do
    record=$KLAMM_CACHE/suites/$name
    [ -f "$record" ] || continue
    if hash=$(hash_inputs "$name") && [ "$hash" = "$(< "$record")" ]; then continue; fi
    stat --format "%Y $name" "$record"
  done | sort -sn -k 1,1 | cut -d ' ' -f 2
}

# shellcheck shell=bash
# The command line of ./test, and its report. The script that sources this file defines the tables `steps`, `suites`,
# `step_seconds`, `suite_seconds` and `aliases`, the lists `default_steps` and `quick_steps`, a function step_NAME for each step,
# and the functions before_steps and after_steps.
# shellcheck disable=SC2154 # those tables and lists

# shellcheck source=scheduler.sh
source "${BASH_SOURCE[0]%/*}/scheduler.sh"
# shellcheck source=suites.sh
source "${BASH_SOURCE[0]%/*}/suites.sh"

help() {
  local name
  sed -n '2,/^[^#]/s/^# \{0,1\}//p' "$0"
  printf '\nSuites, and their steps:\n'
  for name in "${suites[@]%% *}"; do printf '  %-17s%s\n' "$name" "${suite_steps[$name]}"; done
  printf '\nSteps (* is in ./test):\n'
  for name in "${steps[@]%% *}"; do
    printf '%s %-17s%s\n' "$(grep -qw "$name" <<< "$default_steps" && echo '*' || echo ' ')" "$name" "${description[$name]}"
  done
}

# Prints the steps that a name on the command line stands for.
expand() {
  local alias
  [ "$1" != all ] || { echo "$default_steps ${suite_steps[*]}"; return; }
  for alias in "${aliases[@]}"; do
    [ "${alias%% *}" != "$1" ] || { tr , ' ' <<< "${alias##* }"; return; }
  done
  echo "${suite_steps[$1]:-$1}"
}

report() {
  local name skipped=()
  echo
  for name in "${chosen[@]}"; do echo "${summary[$name]:-$(printf '%-15s stopped' "$name")}"; done
  ((${#missing[@]} == 0)) || printf '%s\n' "${missing[@]}"
  for name in "${suites[@]%% *}"; do is_suite_chosen "$name" || skipped+=("$name"); done
  ((${#skipped[@]} == 0)) || echo "suites that did not run: ${skipped[*]} (run them: ./test ${skipped[*]})"
  ((${#late[@]} == 0)) || echo "steps that did not run, for lack of time: ${late[*]} (run them: ./test --step ${late[*]})"
  ((${#failures[@]} == 0)) || echo "failed: ${failures[*]} (run again: ./test --step ${failures[*]})"
  echo "$passed passed, $failed failed"
}

interrupt() {
  stop_steps
  record_suites
  report
  exit 130
}

expand_all() {
  local each
  for each in "$@"; do expand "$each"; done
}

main() {
  local names=() name seconds_max=
  if [ "${1:-}" = --within ]; then
    seconds_max=${2:-}
    [[ $seconds_max =~ ^[1-9][0-9]*$ ]] || { echo "./test: --within needs a positive number of seconds" >&2; return 2; }
    shift 2
  fi
  load_steps
  load_suites
  case ${1:-} in
    -h | --help) help; return ;;
    --outdated) list_outdated_suites; return ;;
    --seconds) echo "${suite_seconds[${2:?name a suite}]:?this suite has no estimate}"; return ;;
    --quick) read -rd '' -a names < <(echo "$quick_steps"; expand_all "${@:2}") ;;
    --step) names=("${@:2}") ;;
    "") read -rd '' -a names < <(echo "$default_steps"; expand_all "${@:2}") ;;
    *) read -rd '' -a names < <(expand_all "$@") ;;
  esac
  ((${#names[@]})) || { echo "./test: name a step; ./test --help lists them" >&2; return 2; }
  for name in "${names[@]}"; do
    [ -n "${description[$name]:-}" ] || { echo "./test: there is no suite or step $name; ./test --help lists them" >&2; return 2; }
    choose "$name"
  done

  mkdir -p "$logs" || return
  # Two runs would share binaries, logs and Kafka.
  exec 7> "$logs/lock"
  flock -n 7 || { echo "./test: another run uses $KLAMM_CACHE; wait for it, or set KLAMM_CACHE" >&2; return 1; }
  before_steps || return
  begin_suites
  trap interrupt HUP INT TERM
  run_steps 7>&-
  after_steps
  record_suites
  report
  ((failed == 0))
}

# shellcheck shell=bash
# Runs the chosen steps of ./test, each as soon as the steps before it have ended, and counts their tests.
# shellcheck disable=SC2154,SC2034 # runner.sh describes the tables, and reads the results

logs=$KLAMM_CACHE/logs
not_run=77 # the exit status of a step that can't run here
shared_variables+=(logs not_run)

declare -A limit priority needs behind description began outcome pid=() summary=()
passed=0 failed=0 failures=() missing=() late=() chosen=()

load_steps() {
  local step name seconds level needed earlier text
  for step in "${steps[@]}"; do
    read -r name seconds level needed earlier text <<< "$step"
    limit[$name]=$seconds priority[$name]=$level description[$name]=$text
    needs[$name]=${needed//[,-]/ } behind[$name]=${earlier//[,-]/ }
  done
}

# Adds a step, and the steps that it needs.
choose() {
  local needed
  [ -z "${outcome[$1]:-}" ] || return 0
  for needed in ${needs[$1]}; do choose "$needed"; done
  chosen+=("$1")
  outcome[$1]=waiting
}

# True once the steps before this one have ended. A step that was not chosen stands for the steps before it.
is_ready() {
  local other
  for other in ${needs[$1]} ${behind[$1]}; do
    case ${outcome[$other]:-} in
      waiting | running) return 1 ;;
      "") is_ready "$other" || return 1 ;;
    esac
  done
}

# Prints "PASSED FAILED" from the summaries of cargo test, nextest and pytest in a log; nothing where there is none.
count_tests() {
  awk '
    function number(word) { return match($0, "[0-9]+ " word) ? substr($0, RSTART) + 0 : 0 }
    /^test result:/ || /^ *Summary \[/ || /^[0-9]+ (passed|failed|skipped).* in [0-9.]+s/ { p += number("passed"); f += number("failed") + number("timed out"); n++ }
    END { if (n) print p, f }' "$1"
}

# Prints the CPU time of the processes that a step has waited for.
cpu_seconds() { awk -F '[ms ]+' '{ sum += $1 * 60 + $2 + $3 * 60 + $4 } END { print int(sum) }' "$logs/$1.times" 2> /dev/null || echo 0; }

start_step() {
  local name=$1 needed
  began[$name]=$SECONDS outcome[$name]=running
  rm -f "$logs/$name".{log,not_run,times}
  for needed in ${needs[$name]}; do
    [ "${outcome[$needed]}" = ok ] && continue
    echo "it needs the step $needed" > "$logs/$name.log"
    finish_step "$name" "$([ "${outcome[$needed]}" = "not run" ] && echo "$not_run" || echo 1)"
    return
  done
  echo "==> $name: ${description[$name]}"
  # timeout makes a process group, so everything that the step started ends with it.
  KLAMM_NOT_RUN=$logs/$name.not_run nice -n "$([ "${priority[$name]}" = idle ] && echo 19 || echo 0)" \
    timeout --kill-after=20 "${limit[$name]}" bash -c "$(declare -p "${shared_variables[@]}"; declare -f)
      set -uo pipefail; trap 'times > \"\$logs/$name.times\"' EXIT; step_$name" > "$logs/$name.log" 2>&1 < /dev/null &
  pid[$name]=$!
}

# True unless the step's estimate exceeds what is left of $seconds_max. A step without an estimate always fits.
fits() { [ -z "$seconds_max" ] || [ -z "${step_seconds[$1]:-}" ] || ((SECONDS + step_seconds[$1] <= seconds_max)); }

leave_out() {
  late+=("$1")
  outcome[$1]="not run" summary[$1]=$(printf '%-15s not run' "$1")
}

# finish_step NAME STATUS
finish_step() {
  local name=$1 status=$2 log=$logs/$1.log skipped=$logs/$1.not_run counts passes fails skips
  unset "pid[$name]"
  counts=$(count_tests "$log")
  read -r passes fails <<< "${counts:-0 0}"
  if ((status == not_run)); then tail -n 1 "$log" >> "$skipped"; elif ((status == 0)) && [ -z "$counts" ]; then passes=1; fi
  # A step that failed without a failed test (it did not build, or took too long) is one failure.
  if ((status != 0 && status != not_run && fails == 0)); then fails=1; fi
  if [ -s "$skipped" ]; then
    sort -u -o "$skipped" "$skipped" # a test that needs three disks reports each
    skips=$(wc -l < "$skipped")
    missing+=("$(sed "s/^not run: //; s/^/not run: $name: /" "$skipped")")
    passes=$((passes > skips ? passes - skips : 0))
    [ -z "${CI:-}" ] || fails=$((fails + skips))
  fi
  passed=$((passed + passes)) failed=$((failed + fails))
  if ((fails > 0)); then outcome[$name]=FAILED; elif ((status == not_run)); then outcome[$name]="not run"; else outcome[$name]=ok; fi
  summary[$name]=$(printf '%-15s %-7s  from %4d s  for %4d s  CPU %4d s  %s' "$name" "${outcome[$name]}" "${began[$name]}" \
    "$((SECONDS - began[$name]))" "$(cpu_seconds "$name")" "$passes passed, $fails failed")
  echo "<== ${summary[$name]}"
  ((fails > 0)) || return 0
  failures+=("$name")
  tail -n 200 "$log" | sed 's/^/  | /'
  ((status != 124 && status != 137)) || echo "    $name did not end within ${limit[$name]} s and was stopped"
  echo "    $name failed; all of its output: $log; run just this step again: ./test --step $name"
}

run_steps() {
  local name next_progress=60
  while ((${#summary[@]} < ${#chosen[@]})); do
    for name in "${chosen[@]}"; do
      if [ "${outcome[$name]}" = waiting ] && is_ready "$name"; then
        if fits "$name"; then start_step "$name"; else leave_out "$name"; fi
      elif [ "${outcome[$name]}" = running ] && ! kill -0 "${pid[$name]}" 2> /dev/null; then
        wait "${pid[$name]}"
        finish_step "$name" $?
      fi
    done
    if ((SECONDS >= next_progress)); then
      echo "    $SECONDS s: ${!pid[*]}"
      next_progress=$((next_progress + 60))
    fi
    sleep 0.5
  done
}

stop_steps() {
  ((${#pid[@]})) || return 0
  kill -TERM "${pid[@]}" 2> /dev/null
  wait "${pid[@]}"
}

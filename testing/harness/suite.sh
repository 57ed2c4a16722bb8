# shellcheck shell=bash
# What the `run` scripts of the Python suites share. A script sources this, installs its tools, and ends with run_pytest.
# `here` is the folder of that script, and `testing` is the folder of all suites.
set -euo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[1]}")" && pwd)
testing=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)
target=$(realpath -m "${CARGO_TARGET_DIR:-$testing/../target}")
KLAMM_CACHE=$(realpath -m "${KLAMM_CACHE:-$HOME/.cache/klamm}")
export KLAMM_CACHE PATH=$PATH:$KLAMM_CACHE/bin PYTHONPATH=$testing/harness PYTHONDONTWRITEBYTECODE=1
# Tests run in the suite's folder, and brokers in temporary ones.
[[ ${KLAMM_BIN:-} != */* ]] || KLAMM_BIN=$(realpath -ms "$KLAMM_BIN")
# A command that runs pytest in its place, such as unshare.
pytest_wrapper=()

setup() { "$testing/conformance/setup" "$@"; }

# import_from FOLDER...: the suite uses the modules of these folders, which are relative to testing/.
import_from() {
  local folder
  for folder in "$@"; do PYTHONPATH+=:$testing/$folder; done
}

# For a suite that reads KLAMM_BIN itself. It fails if the binary does not exist.
require_binary() {
  KLAMM_BIN=$(realpath -e "${KLAMM_BIN:-$target/debug/klamm}")
  export KLAMM_BIN
}

# install_requirements VENV: installs the suite's requirements.txt into $KLAMM_CACHE/VENV, unless that has them.
install_requirements() (
  venv=$KLAMM_CACHE/$1
  mkdir -p "$(dirname "$venv")"
  exec 9> "$venv.lock"
  flock 9
  ! cmp -s "$here/requirements.txt" "$venv/requirements.txt" || exit 0
  echo "installing the Python packages of $here/requirements.txt" >&2
  python3 -m venv --clear "$venv"
  "$venv/bin/pip" install -q --disable-pip-version-check -r "$here/requirements.txt" >&2
  cp "$here/requirements.txt" "$venv/"
)

# run_pytest VENV SECONDS [ARGUMENT...]: becomes the pytest of $KLAMM_CACHE/VENV, in the suite's folder. SECONDS limits each test.
run_pytest() {
  cd "$here"
  exec "${pytest_wrapper[@]}" "$KLAMM_CACHE/$1/bin/pytest" -q -p no:cacheprovider --timeout "$2" --tb short "${@:3}"
}

# The same for tests that leave large copies of the binary: their temporary files are removed at the end.
run_pytest_in_scratch() {
  scratch=$(mktemp -d)
  trap 'rm -rf "$scratch"' EXIT
  (run_pytest "$1" "$2" --basetemp "$scratch/tests" "${@:3}")
}

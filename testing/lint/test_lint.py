"""Runs a copy of this folder in temporary git repositories. Start it with `testing/lint/run --self-test`."""

import os
import re
import shutil
import subprocess
import sys
from collections.abc import Iterable
from pathlib import Path
from typing import NamedTuple

import pytest

GO_MOD = {"go/go.mod": "module example\n\ngo 1.21\n"}
GO = 'package example\n\nimport "fmt"\n\nfunc {}() {{ fmt.Printf("%d", {}) }}\n'

# The tool, a file that it must refuse, its text, and a word of the finding.
BAD = [
    ("ruff", "unused.py", "import os\n", "F401"),
    ("ruff", "test_unused.py", "import sys\n", "F401"),
    ("ruff", "wide.py", f"WIDE = '{'x' * 132}'\n", "E501"),
    ("mypy", "untyped.py", "def same(x):\n    return x\n", "no-untyped-def"),
    ("mypy", "python-script", "#!/usr/bin/env python3\nx: int = ''\n", "assignment"),
    ("shellcheck", "unquoted.sh", "#!/bin/sh\necho $1\n", "SC2086"),
    ("shellcheck", "shell script", "#!/usr/bin/env bash\necho $1\n", "SC2086"),
    ("eslint", "unused.test.js", "const unused = 1;\n", "no-unused-vars"),
    ("eslint", "any.ts", "export const x: any = 1;\n", "no-explicit-any"),
    ("eslint", "node-debugger", "#!/usr/bin/env node\ndebugger;\n", "no-debugger"),
    ("tsc", "wrong.ts", "export const x: number = '';\n", "TS2322"),
    ("tsc", "wrong.d.ts", "export const x: Missing;\n", "TS2304"),
    ("tsc", "lost.ts", "export { x } from './nowhere.js';\n", "TS2307"),
    ("tsc", "untyped.js", "export const same = (x) => x;\n", "TS7006"),
    ("tsc", "node-script", "#!/usr/bin/env node\nMath.abs('');\n", "TS2345"),
    ("go vet", "go/wrong.go", GO.format("Wrong", '""'), "printf"),
    ("go vet", "go/wrong_test.go", GO.format("helper", '""'), "printf"),
    ("go vet", "go/apart.go", "//go:build ignore\n\n" + GO.format("Apart", '""'), "printf"),
]
BAD_FILES = {file: text for _, file, text, _ in BAD}

# Among the bad files, some of which they import or share a package with.
GOOD = {
    "good.py": "import library\n\nimport untyped\n\nuntyped.same(library)\n",
    "other/good.py": f"WIDE = '{'x' * 131}'\n",
    "test_good.py": "def test_same(x):\n    assert x\n",
    "good.sh": '#!/bin/sh\n. ./unquoted.sh\necho "$1"\n',
    "good.ts": "export { x } from './wrong.js';\nexport { y } from 'library';\n",
    "node-good": "#!/usr/bin/env node\nimport { same } from './untyped.js';\nsame(process.argv);\n",
    "good.test.js": "export const same = (x) => x;\n",
    "go/good.go": GO.format("Good", "1"),
}


class Result(NamedTuple):
    status: int
    findings: dict[str, str]
    last_line: str


def lint(root: Path, files: dict[str, str], exempt: Iterable[str] = (), **environment: str) -> Result:
    """The first file is tracked, the others are not. The copy of this folder is ignored."""
    shutil.copytree(Path(__file__).parent, root / "testing/lint")
    for name, text in {**files, ".gitignore": "/testing\n", "testing/lint/exempt.txt": "\n".join(exempt)}.items():
        (root / name).parent.mkdir(exist_ok=True)
        (root / name).write_text(text)
    env = {name: value for name, value in os.environ.items() if not name.startswith("GIT_")} | environment
    subprocess.run(["git", "init", "-q"], cwd=root, env=env, check=True)
    subprocess.run(["git", "add", next(iter(files))], cwd=root, env=env, check=True)
    done = subprocess.run([root / "testing/lint/run"], env=env, stdout=subprocess.PIPE, text=True)
    parts = re.split(r"^--- (.*) failed$", done.stdout, flags=re.MULTILINE)
    return Result(done.returncode, dict(zip(parts[1::2], parts[2::2], strict=True)), done.stdout.splitlines()[-1])


@pytest.fixture(scope="module")
def bad(tmp_path_factory: pytest.TempPathFactory) -> Result:
    return lint(tmp_path_factory.mktemp("bad"), BAD_FILES | GO_MOD)


@pytest.mark.parametrize(("tool", "file", "word"), [(tool, file, word) for tool, file, _, word in BAD])
def test_a_bad_new_file_fails(bad: Result, tool: str, file: str, word: str) -> None:
    assert bad.status == 1
    assert re.search(rf"{re.escape(file)}\n?.*{word}", bad.findings[tool])


def test_good_files_pass_beside_bad_ones_that_are_exempt(tmp_path: Path) -> None:
    result = lint(tmp_path, GOOD | BAD_FILES | GO_MOD, exempt=BAD_FILES)
    assert result == (0, {}, "files checked: ruff 3, mypy 2, shellcheck 1, eslint 3, tsc 2, go vet 1")


def test_exempt_files_are_left_alone_and_need_no_tool(tmp_path: Path) -> None:
    result = lint(tmp_path / "clone", BAD_FILES, exempt=BAD_FILES, KLAMM_CACHE=str(tmp_path / "cache"))
    assert result == (0, {}, "files checked: ruff 0, mypy 0, shellcheck 0, eslint 0, tsc 0, go vet 0")
    assert not (tmp_path / "cache").exists()


def test_an_exempt_file_that_is_gone_fails(tmp_path: Path) -> None:
    result = lint(tmp_path, {"README": ""}, exempt=["gone.py"])
    assert result.status == 1
    assert "gone.py" in result.findings["exempt.txt"]


def test_a_go_package_that_does_not_build_fails(tmp_path: Path) -> None:
    result = lint(tmp_path, {"go/old.go": GO.format("Old", "missing"), "go/new.go": GO.format("New", "1")} | GO_MOD, exempt=["go/old.go"])
    assert result.status == 1
    assert "undefined: missing" in result.findings["go vet"]


def test_a_tool_that_cannot_be_installed_fails(tmp_path: Path) -> None:
    npm = tmp_path / "npm"
    npm.write_text("#!/bin/sh\necho no registry\nexit 1\n")
    npm.chmod(0o755)
    result = lint(tmp_path / "clone", {"empty.js": ""}, KLAMM_CACHE=str(tmp_path / "cache"), PATH=f"{tmp_path}:{os.environ['PATH']}")
    assert result.status == 1
    assert "no registry" in result.findings["eslint"]
    assert "no registry" in result.findings["tsc"]  # the first try left nothing that counts as installed


@pytest.mark.parametrize(("exempt", "status"), [([], 77), (["gone.py"], 1)])
def test_a_missing_toolchain_is_named_and_hides_no_finding(tmp_path: Path, exempt: list[str], status: int) -> None:
    (tmp_path / "python3").symlink_to(os.path.realpath(sys.executable))
    (tmp_path / "git").symlink_to(shutil.which("git"))
    result = lint(tmp_path / "clone", {"go/good.go": GOOD["go/good.go"]} | GO_MOD, exempt=exempt, PATH=str(tmp_path))
    assert (result.status, result.last_line) == (status, "go vet needs go (package golang-go)")

"""The npm package, installed by npm into a project of its own."""

import json

import pytest
import tour
from support import attempt, call

USERS_PROGRAM = """
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { realpathSync } from "node:fs";
import { start } from "klamm";

const binary = realpathSync("node_modules/.bin/klamm");
const klamm = await start();
assert.equal(realpathSync(`/proc/${klamm.pid}/exe`), binary);
execFileSync(binary, ["produce", "-b", klamm.bootstrap, "orders"], { input: "tea\\n" });
process.stdout.write(execFileSync(binary, ["consume", "-b", klamm.bootstrap, "orders", "-e"]));
await klamm.close();
"""


def install(package, project):
    (project / "package.json").write_text('{"private": true}')
    offline = ["--offline", "--ignore-scripts", "--no-audit", "--no-fund", "--no-update-notifier", f"--cache={project / 'cache'}"]
    return attempt("npm", "install", "--save-dev", *offline, package, cwd=project)


@pytest.fixture(scope="module")
def project(packages, tmp_path_factory):
    project = tmp_path_factory.mktemp("project")
    done = install(packages.npm, project)
    assert done.returncode == 0, done.stderr
    return project


def test_runs_the_tour(project):
    assert "Klamm is ready" in tour.run(project / "node_modules/.bin")


def test_fixture_starts_the_packaged_binary(project):
    (project / "user.mjs").write_text(USERS_PROGRAM)
    assert call("node", "user.mjs", cwd=project) == "tea\n"


def test_manifest_names_this_platform_and_files_that_exist(project):
    package = project / "node_modules/klamm"
    manifest = json.loads((package / "package.json").read_text())
    assert [manifest[key] for key in ("os", "cpu", "libc")] == [["linux"], call("node", "-p", "process.arch").split(), ["glibc"]]
    assert [name for name in (manifest["main"], manifest["types"], "LICENSE") if not (package / name).is_file()] == []

"""The Debian package, installed, upgraded, removed and purged by dpkg in a root of its own."""

import gzip
import re
import shutil
import subprocess

import pytest
import tour
from debian_root import DebianRoot
from support import ENVIRONMENT, attempt, call, not_run

UNIT = "usr/lib/systemd/system/klamm.service"


@pytest.fixture(scope="module")
def root(packages, tmp_path_factory):
    """As in a container: systemd does not run."""
    root = DebianRoot(tmp_path_factory.mktemp("root"))
    root.dpkg("--install", packages.deb)
    return root


def setting(root, key):
    (value,) = re.findall(rf"^{key}=(.*)", (root.path / UNIT).read_text(), re.MULTILINE)
    return value


def test_runs_the_tour(root):
    assert "Klamm is ready" in tour.run(root.path / "usr/bin")


def test_installs_without_systemd(root):
    assert "Status: install ok installed" in root.dpkg("--status", "klamm")
    assert root.dpkg("--verify", "klamm") == ""
    assert root.systemd_calls() == []
    assert (root.path / "etc/klamm/environment").stat().st_mode & 0o777 == 0o600
    assert b".TH klamm 1" in gzip.decompress((root.path / "usr/share/man/man1/klamm.1.gz").read_bytes())
    assert (root.path / "usr/share/zsh/vendor-completions/_klamm").read_text().startswith("#compdef klamm")


def test_adds_the_units_system_user(root):
    name, _, number, _, _, home, shell = (root.path / "etc/passwd").read_text().splitlines()[-1].split(":")
    assert (name, home, shell) == (setting(root, "User"), "/var/lib/klamm", "/usr/sbin/nologin")
    assert 0 < int(number) < 1000
    assert (root.path / "etc/group").read_text().splitlines()[-1].startswith(f"{setting(root, 'Group')}:")


def test_systemd_accepts_the_unit(root, tmp_path):
    if not shutil.which("systemd-analyze"):
        not_run("the check of the Debian package's unit, which needs systemd-analyze")
    text = (root.path / UNIT).read_text().replace("=/usr/bin/klamm", f"={root.path}/usr/bin/klamm")
    (tmp_path / "klamm.service").write_text(text.replace("=/bin/kill", "=/bin/true"))
    done = attempt("systemd-analyze", "verify", tmp_path / "klamm.service")
    # An unknown key is only a warning.
    assert done.returncode == 0 and "klamm.service" not in done.stderr, done.stderr


def test_units_command_starts_with_the_packaged_configuration(root):
    command = f"{root.path}{setting(root, 'ExecStart')}".split()
    variables = dict(each.replace("=/", f"={root.path}/").split("=", 1) for each in setting(root, "Environment").split())
    variables |= {"KLAMM_LISTEN": "127.0.0.1:0", "KLAMM_HTTP": "127.0.0.1:0"}
    with subprocess.Popen(command, env=ENVIRONMENT | variables, stdout=subprocess.PIPE, text=True) as broker:
        try:
            assert f"(data: {root.path}/var/lib/{setting(root, 'StateDirectory')}," in broker.stdout.readline()
        finally:
            broker.terminate()
    assert broker.returncode == 0


def test_upgrade_removal_and_purge_keep_what_they_should(small_packages, tmp_path):
    root = DebianRoot(tmp_path)
    (tmp_path / "run/systemd/system").mkdir(parents=True)
    configuration, records = tmp_path / "etc/klamm/klamm.toml", tmp_path / "var/lib/klamm/records"
    enabled = tmp_path / "etc/systemd/system/multi-user.target.wants/klamm.service"

    assert "systemctl enable --now klamm" in root.dpkg("--install", small_packages.deb)
    assert root.systemd_calls() == ["systemctl daemon-reload"]

    configuration.write_text("num.partitions = 6\n")
    enabled.parent.mkdir(parents=True)
    enabled.symlink_to(f"/{UNIT}")
    root.write("active", "")
    root.write("var/lib/klamm/records", "tea")
    users = (tmp_path / "etc/passwd").read_text()

    assert "systemctl restart klamm" in root.dpkg("--install", small_packages.deb)
    assert root.systemd_calls() == ["systemctl daemon-reload"]
    assert configuration.read_text() == "num.partitions = 6\n" and enabled.is_symlink()

    root.dpkg("--remove", "klamm")
    assert root.systemd_calls() == ["deb-systemd-invoke stop klamm.service", "systemctl daemon-reload"]
    assert configuration.exists() and enabled.is_symlink() and not (tmp_path / "usr/bin/klamm").exists()

    assert "kept in /var/lib/klamm" in root.dpkg("--purge", "klamm")
    assert not configuration.parent.exists() and not enabled.is_symlink()
    assert records.read_text() == "tea" and (tmp_path / "etc/passwd").read_text() == users


def test_control_agrees_with_the_binary(packages):
    control = call("dpkg-deb", "--field", packages.deb)
    major, minor = re.search(r"manylinux_(\d+)_(\d+)", packages.wheel.name).groups()
    assert f"Depends: libc6 (>= {major}.{minor})," in control
    assert call(packages.binary, "--version") in control

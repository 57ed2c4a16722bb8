"""`helm upgrade` from chart 0.1.0 against the API server. No kubelet serves these namespaces, so no broker runs."""

import json
import secrets

import pytest
from harness.processes import ROOT, SYSTEM_PATH, run, tool

CHART = "deploy/helm/klamm"
# Helm 3 patches, and Helm 4 goes on doing so for the releases of Helm 3.
PATCH = "--server-side=false"


class Release:
    def __init__(self, plane, folder):
        self.api, self.folder, self.namespace = plane.api, folder, f"test-{secrets.token_hex(4)}"
        self.env = {"PATH": SYSTEM_PATH, "HOME": str(folder), "KUBECONFIG": str(plane.kubeconfig)}
        self.api.create({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": self.namespace}})

    def helm(self, *arguments, values=None):
        return run([tool("helm"), "--namespace", self.namespace, *arguments], self.env, ROOT, json.dumps(values)).stdout

    def install(self, commit, values, *flags):
        archive = self.folder / "first.tgz"
        run(["git", "archive", "--prefix=klamm/", "-o", archive, f"{commit}:{CHART}"], {"PATH": SYSTEM_PATH}, ROOT)
        self.helm("install", "demo", archive, "--values", "-", *flags, values=values)

    def upgrade(self, values, *flags):
        return self.helm("upgrade", "demo", CHART, "--values", "-", *flags, values=values)

    def get(self, kind, name):
        return self.api.get(kind, name, self.namespace)

    def pod(self):
        return self.get("StatefulSet", "demo")["spec"]["template"]["spec"]

    def variables(self):
        [container] = self.pod()["containers"]
        return {each["name"]: each.get("value", each.get("valueFrom")) for each in container["env"]}


@pytest.fixture
def release(plane, tmp_path):
    release = Release(plane, tmp_path)
    yield release
    plane.api.delete("Namespace", release.namespace)
    plane.api.request("DELETE", plane.api.path("Pod", "", release.namespace), {"gracePeriodSeconds": 0})


@pytest.mark.parametrize(
    ("commit", "apply", "flag"),
    [("d0f5763", PATCH, "--reuse-values"), ("4b6aa4b1", "--server-side=true", "--reset-values")],
)
def test_keeps_the_secret_claims_and_account(release, commit, apply, flag):
    values = {"disk": {"size": 21474836480, "class": '""'}}
    release.install(commit, values, apply)
    secret, source = release.get("Secret", "demo-cluster")["data"], release.variables()["KLAMM_CLUSTER_SECRET"]
    for _ in range(2):
        release.upgrade(values, flag)
        assert (release.get("Secret", "demo-cluster")["data"], release.variables()["KLAMM_CLUSTER_SECRET"]) == (secret, source)
    assert "serviceAccountName" not in release.pod()
    assert list(release.pod()["affinity"]["podAntiAffinity"]) == ["preferredDuringSchedulingIgnoredDuringExecution"]
    assert release.pod()["containers"][0]["name"] == "klamm"


def test_refuses_values_that_an_earlier_chart_ignored(release):
    release.install("d0f5763", {"team": "data", "tls": True, "env": {"A": "b"}}, PATCH)
    with pytest.raises(AssertionError, match=r'(?s)"env": .*"team": .*"tls": '):
        release.upgrade({}, "--reuse-values")
    release.upgrade({}, "--reset-values")
    release.upgrade({}, "--reuse-values")


def test_moves_the_store_into_a_secret_that_is_not_the_users(release):
    values = {"store": "postgres://klamm:hunter2@db/klamm", "secret": "demo-settings"}
    release.api.create({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "demo-settings"}}, release.namespace)
    release.install("d0f5763", values, PATCH)
    release.upgrade(values)
    assert "hunter2" not in json.dumps(release.pod())
    release.helm("rollback", "demo")
    assert release.variables()["KLAMM_STORE"] == values["store"]


def test_keeps_settings_that_override_the_charts(release):
    """Chart 0.1.0 has such a variable twice. A patch that drops one of the two drops both."""
    values = {"config": {"advertised.address": "$(POD_NAME).example.com:9092"}}
    release.install("d0f5763", values, PATCH)
    pods = []
    for _ in range(2):
        release.upgrade(values)
        assert release.variables().get("KLAMM_ADVERTISED_ADDRESS") == "$(POD_NAME).example.com:9092"
        pods.append(release.pod())
    assert pods[0] == pods[1], "a second upgrade restarts no broker"
    release.helm("rollback", "demo", "1")
    assert release.variables()["KLAMM_ADVERTISED_ADDRESS"] == "$(POD_NAME).example.com:9092"

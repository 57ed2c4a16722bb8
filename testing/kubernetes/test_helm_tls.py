"""The chart's TLS settings, its probes, and its refusal to split a running cluster. A mock API server answers the chart's lookups."""

import base64
import json
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest
import yaml
from harness.processes import ROOT, run, tool
from test_helm_values import broker, env, pod, render, template

TLS = {"tls": {"secret": "tls"}}
OWN_TLS = {"config": {"listen": "SASL_SSL://0.0.0.0:9092"}}
OPTIONAL = {**TLS, "config": {"peer.ssl": "optional"}}
VERIFIED = {**TLS, "config": {"peer.ssl": True}}
UNENCRYPTED_PEERS = {**TLS, "config": {"peer.ssl": False}}
KINDS = {
    "v1": ["Pod", "Secret", "ConfigMap", "Service", "ServiceAccount"],
    "apps/v1": ["StatefulSet"],
    "policy/v1": ["PodDisruptionBudget"],
}


def schemes(objects):
    container = broker(objects)
    calls = [container[f"{probe}Probe"] for probe in ("startup", "readiness", "liveness")] + [container["lifecycle"]["preStop"]]
    return {call["httpGet"]["scheme"] for call in calls}


@pytest.mark.parametrize(
    ("values", "scheme"),
    [
        ({}, "HTTP"),
        ({"config": {"http.ssl": "auto"}}, "HTTP"),
        ({"config": {"http.ssl": True}}, "HTTPS"),
        ({"config": {"http": {"ssl": "true"}}}, "HTTPS"),
        (TLS, "HTTPS"),
        ({**TLS, "config": {"http.ssl": "auto"}}, "HTTPS"),
        ({**TLS, "config": {"http.ssl": False}}, "HTTP"),
        ({**TLS, "config": {"http.ssl": "optional", "ssl.client.auth": "required"}}, "HTTP"),
        ({**TLS, "config": {"listen": "0.0.0.0:9092"}}, "HTTPS"),
        ({**TLS, "config": {"listen": "0.0.0.0:9092", "http.ssl": "auto"}}, "HTTP"),
        (OWN_TLS, "HTTPS"),
        ({"config": {"listen": "SASL_PLAINTEXT://0.0.0.0:9092"}}, "HTTP"),
        ({"config": {"listen": "PLAINTEXT://0.0.0.0:9092, SSL://$(POD_IP):9094"}}, "HTTPS"),
        ({"config": {"listen": ["A://:9092", "B://:9094"], "listener.security.protocol.map": "A:PLAINTEXT, B:SASL_SSL"}}, "HTTPS"),
        ({"config": {"listen": "SSL://0.0.0.0:9092", "listener.security.protocol.map": "SSL:PLAINTEXT,UNUSED:SSL"}}, "HTTP"),
        ({"config": {"listener.security.protocol.map": "PLAINTEXT:SSL"}}, "HTTPS"),
        ({"env": [{"name": "KLAMM_LISTEN", "value": "SSL://0.0.0.0:9092"}]}, "HTTPS"),
        ({"config": {"listen": "$(LISTEN)", "http.ssl": True, "peer.ssl": True}}, "HTTPS"),
    ],
)
def test_probes_and_hook_use_the_scheme_that_the_broker_serves(values, scheme):
    assert schemes(render(values)) == {scheme}


def test_a_tls_secret_needs_no_other_value():
    variables = env(render(TLS))
    assert variables["KLAMM_LISTEN"] == "SSL://0.0.0.0:9092"
    assert not variables.keys() & {"KLAMM_PEER_SSL", "KLAMM_SSL_CA_LOCATION"}


@pytest.mark.parametrize(
    ("values", "message"),
    [
        ({"config": {"listen": "$(LISTEN)"}}, "set listen"),
        ({"config": {"listen": "$(PROTOCOL)://0.0.0.0:9092", "http.ssl": True}}, "set listen"),
        ({"config": {"listen": "A://0.0.0.0:9092", "listener.security.protocol.map": "$(MAP)"}}, "set listen"),
        ({"env": [{"name": "KLAMM_LISTEN", "valueFrom": {"configMapKeyRef": {"name": "a", "key": "b"}}}]}, "set listen"),
        ({"env": [{"name": "KAFKA_LISTENERS", "value": "SSL://:9092"}]}, "set listen"),
        ({"config": {"http.ssl": "$(HTTP_SSL)"}}, "http.ssl must be"),
        ({"config": {"peer.ssl": "yes"}}, "peer.ssl must be"),
        ({"config": {**OWN_TLS["config"], "ssl.client.auth": "required"}}, "refuses the probes"),
    ],
)
def test_refuses_settings_that_would_fail_the_probes_or_hide_tls(values, message):
    done = template(values, check=False)
    assert done.returncode != 0 and message in done.stderr


def discovery():
    """The documents by which Helm finds each kind's path."""
    versions = [{"groupVersion": name, "version": "v1"} for name in KINDS if name != "v1"]
    groups = [{"name": each["groupVersion"].removesuffix("/v1"), "versions": [each], "preferredVersion": each} for each in versions]
    documents = {"/version": {"gitVersion": "v1.34.0"}, "/api": {"versions": ["v1"]}, "/apis": {"groups": groups}}
    for version, kinds in KINDS.items():
        resources = [{"name": f"{kind.lower()}s", "kind": kind, "namespaced": True, "verbs": ["get"]} for kind in kinds]
        documents[api_root(version)] = {"kind": "APIResourceList", "groupVersion": version, "resources": resources}
    return documents


def api_root(version):
    return "/api/v1" if version == "v1" else f"/apis/{version}"


class MockCluster(ThreadingHTTPServer):
    def __init__(self):
        super().__init__(("127.0.0.1", 0), Handler)
        self.documents = discovery()

    def put(self, kind, name, fields):
        [version] = (version for version, kinds in KINDS.items() if kind in kinds)
        owner = {"meta.helm.sh/release-name": "demo", "meta.helm.sh/release-namespace": "default"}
        annotations = owner | fields.get("metadata", {}).get("annotations", {})
        metadata = {"name": name, "labels": {"app.kubernetes.io/managed-by": "Helm"}, "annotations": annotations}
        path = f"{api_root(version)}/namespaces/default/{kind.lower()}s/{name}"
        self.documents[path] = {**fields, "apiVersion": version, "kind": kind, "metadata": metadata}

    def put_secret(self, name, variables):
        self.put("Secret", name, {"data": {key: base64.b64encode(text.encode()).decode() for key, text in variables.items()}})

    def install(self, pod_template, replicas=3):
        self.put("StatefulSet", "demo", {"spec": {"replicas": replicas, "template": pod_template}})
        for ordinal in range(replicas):
            self.put("Pod", f"demo-{ordinal}", pod_template)

    def upgrade(self, values, folder):
        server = f"http://127.0.0.1:{self.server_port}"
        command = [tool("helm"), "template", "demo", "deploy/helm/klamm", "--values", "-", "--kube-apiserver", server]
        command += ["--dry-run=server", "--disable-openapi-validation"]
        return run(command, {"KUBECONFIG": "/dev/null", "HOME": str(folder)}, ROOT, json.dumps(values), check=False)


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        document = self.server.documents.get(self.path.partition("?")[0])
        self.send_response(200 if document else 404)
        self.send_header("Content-Type", "application/json")
        self.end_headers()
        self.wfile.write(json.dumps(document or {"kind": "Status", "apiVersion": "v1", "reason": "NotFound", "code": 404}).encode())

    def log_message(self, *_):
        pass


@pytest.fixture
def cluster():
    with MockCluster() as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        yield server
        server.shutdown()


def current(values):
    return pod(render(values))


def earlier(values):
    """The pod of a chart before 0.3.0, which has the same variables but no annotation."""
    return {"spec": current(values)["spec"]}


def check(done, message):
    assert (done.returncode != 0 and message in done.stderr) if message else done.returncode == 0, done.stderr


STEP = "peer.ssl: optional"


@pytest.mark.parametrize(
    ("chart", "before", "after", "message"),
    [
        (current, {}, TLS, STEP),
        (current, {}, OWN_TLS, STEP),
        (current, {}, VERIFIED, STEP),
        (current, TLS, {}, STEP),
        (current, TLS, UNENCRYPTED_PEERS, STEP),
        (current, {}, OPTIONAL, None),
        (current, {}, UNENCRYPTED_PEERS, None),
        (current, OPTIONAL, TLS, None),
        (current, OPTIONAL, {}, None),
        (current, TLS, TLS, None),
        (current, VERIFIED, TLS, None),
        (earlier, {}, {}, None),
        (earlier, TLS, TLS, STEP),
        (earlier, TLS, OPTIONAL, None),
        (earlier, VERIFIED, VERIFIED, None),
        (earlier, VERIFIED, TLS, "keep peer.ssl: true"),
    ],
)
def test_old_and_new_brokers_must_reach_each_other(cluster, tmp_path, chart, before, after, message):
    cluster.install(chart(before))
    check(cluster.upgrade(after, tmp_path), message)


def test_the_optional_step_must_have_reached_every_pod(cluster, tmp_path):
    cluster.install(current(OPTIONAL))
    cluster.put("Pod", "demo-0", current({}))
    check(cluster.upgrade(TLS, tmp_path), "demo-0")


@pytest.mark.parametrize(("before", "after", "message"), [(1, 1, None), (0, 3, None), (3, 0, None), (1, 3, STEP)])
def test_a_single_broker_or_a_stopped_cluster_needs_no_step(cluster, tmp_path, before, after, message):
    cluster.install(current({}), before)
    check(cluster.upgrade({**TLS, "replicas": after}, tmp_path), message)


def test_reads_tls_settings_from_the_secret_of_variables(cluster, tmp_path):
    cluster.put_secret("mine", {"KLAMM_LISTEN": "SSL://0.0.0.0:9092", "KLAMM_PEER_SSL": "true"})
    cluster.install(earlier({"secret": "mine"}))
    done = cluster.upgrade({"secret": "mine"}, tmp_path)
    check(done, None)
    assert schemes({(each["kind"], each["metadata"]["name"]): each for each in yaml.safe_load_all(done.stdout) if each}) == {"HTTPS"}

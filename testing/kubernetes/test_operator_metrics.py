"""The operator's metrics and probe, on the port that its Deployment names."""

import contextlib
import socket

from clusters import DISKS, Cluster, start_operator
from harness.operator import manifests
from harness.processes import SYSTEM_PATH, run
from resources import Resource


def container():
    return next(each for each in manifests() if each["kind"] == "Deployment")["spec"]["template"]["spec"]["containers"][0]


def port():
    return next(each["containerPort"] for each in container()["ports"] if each["name"] == "metrics")


def get(ns, operator, path):
    ns.wait("the operator to start", lambda: "waits for the lease" in operator.log())
    return ns.http(f"http://{operator.ip}:{port()}{path}")


def scrape(ns, operator):
    lines = [line.rpartition(" ") for line in get(ns, operator, "/metrics")[1].splitlines() if not line.startswith("#")]
    return {series.removeprefix("klamm_operator_"): float(value) for series, _, value in lines}


def test_the_leader_reports_resources_while_they_exist(ns):
    first = start_operator(ns)
    cluster = Cluster(ns, replicas=1, envSecret="later", **DISKS)
    topics = [Resource(ns, "KlammTopic", name, partitions=1) for name in ("a", "b")]
    demo = f'klamm_namespace="{ns.name}",klamm_cluster="demo"'

    def reports(operator, is_ready):
        expected = {
            "leader": 1,
            f'cluster_condition{{{demo},condition="Stalled"}}': 1 - is_ready,
            f'cluster_brokers{{{demo},state="ready"}}': is_ready,
            f'resources{{{demo},kind="KlammTopic",ready="true"}}': 2 * is_ready,
            f'resources{{{demo},kind="KlammTopic",ready="false"}}': 2 - 2 * is_ready,
        }
        ns.wait(str(expected), lambda: expected.items() <= scrape(ns, operator).items())

    reports(first, False)
    ns.secret("later", {})
    cluster.ready()
    reports(first, True)
    found = scrape(ns, first)
    assert 0 < found['reconcile_errors_total{controller="clusters"}'] < found['reconcile_duration_seconds_count{controller="clusters"}']
    assert found['reconcile_duration_seconds_sum{controller="resources"}'] > 0
    run(["promtool", "check", "metrics"], {"PATH": SYSTEM_PATH}, ns.folder, get(ns, first, "/metrics")[1])

    second = ns.operator("--lease-seconds", "120")
    assert scrape(ns, second)["leader"] == 0 and demo not in get(ns, second, "/metrics")[1]
    assert first.stop() == 0
    reports(second, True)
    for topic in topics:
        topic.delete()
    ns.delete("KlammCluster", "demo")
    ns.wait("the series to go", lambda: demo not in get(ns, second, "/metrics")[1])


def test_idle_connections_do_not_fail_the_probe(ns, operator):
    assert get(ns, operator, "/other")[0] == 404
    with contextlib.ExitStack() as stack:
        idle = [stack.enter_context(socket.create_connection((operator.ip, port()), 20)) for _ in range(40)]
        assert get(ns, operator, container()["livenessProbe"]["httpGet"]["path"]) == (200, "ok\n")
        assert idle[0].recv(1) == b""


def test_a_taken_port_stops_the_operator(ns):
    operator = ns.operator(start=False)
    with socket.create_server((operator.ip, port())):
        operator.start()
        ns.wait("the operator to exit", lambda: not operator.running())
    assert "--metrics-address" in operator.log()

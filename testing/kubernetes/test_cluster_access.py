"""KlammClusters with TLS, logins, listeners for the outside, and a shared store."""

import json

from clusters import DISKS, Cluster, crash, start_operator


def test_tls_and_logins_from_outside(ns):
    start_operator(ns)
    outside = f"{ns.name}.example"
    listener = {"name": "outside", "type": "LoadBalancer", "port": 9094, "host": f"kafka-{{id}}.{outside}"}
    cluster = Cluster(ns, authentication=True, tls={"secretName": "demo-tls"}, listeners=[listener], **DISKS)
    cluster.stalled("SecretMissing", "create the Secret demo-tls")
    certificates = ns.certificates(f"demo.{ns.name}.svc", f"*.demo-brokers.{ns.name}.svc", f"*.{outside}")
    ns.secret("demo-tls", certificates)
    cluster.ready()
    for broker, service in [("bootstrap", "demo-outside"), *((n, f"demo-outside-{n}") for n in (1, 2, 3))]:
        ingress = ns.wait("an address", lambda service=service: ns.get("Service", service)["status"]["loadBalancer"].get("ingress"))
        ns.kubelet.dns.add(f"kafka-{broker}.{outside}", ingress[0]["ip"])

    admin, ca = ns.read_secret("demo-admin"), str(ns.folder / "ca.crt")
    bootstrap = cluster.status()["listeners"]["outside"]
    login = {"sasl.mechanism": "SCRAM-SHA-512", "sasl.username": admin["username"], "sasl.password": admin["password"]}
    load = ns.load(bootstrap, {"security.protocol": "SASL_SSL", "ssl.ca.location": ca, **login})
    load.progress()

    def brokers(password):
        env = {"KLAMM_USER": f"{admin['username']}:{password}", "KLAMM_TLS_CA": ca}
        return ns.klamm("cluster", "brokers", "-b", bootstrap, "-o", "json", env=env, check=False)

    assert [each["address"] for each in json.loads(brokers(admin["password"]).stdout)] == [f"kafka-{n}.{outside}:9094" for n in (1, 2, 3)]
    assert "SASL_AUTHENTICATION_FAILED" in brokers("wrong").stderr
    assert ns.http(f"https://demo.{ns.name}.svc:8080/api/v1/topics", ca=ca)[0] == 401

    # Membership changes go to the peer port, which has TLS too.
    cluster.change(replicas=2)
    cluster.ready()
    assert "demo-outside-3" not in [service["metadata"]["name"] for service in ns.list("Service")]
    load.check()
    assert_hidden(ns, admin["password"], ns.read_secret("demo-cluster")["secret"], certificates["tls.key"].splitlines()[1])


def assert_hidden(ns, *secrets):
    shown = json.dumps([ns.list(kind) for kind in ("KlammCluster", "StatefulSet", "Pod")] + [ns.events()])
    shown += "".join(log.read_text() for log in ns.folder.glob("operator-*/operator.log"))
    assert "leads" in shown
    assert not [secret for secret in secrets if secret in shown]


def test_listeners_advertise_what_kubernetes_assigns(ns):
    start_operator(ns)
    cluster = Cluster(ns, replicas=1, **DISKS)
    cluster.ready()
    kinds = {"balanced": ("LoadBalancer", 9094), "node": ("NodePort", 9095)}
    cluster.change(listeners=[{"name": name, "type": kind, "port": port, "insecure": True} for name, (kind, port) in kinds.items()])
    cluster.ready()
    node = ns.pods()[0]["status"]["hostIP"]
    expected = {
        "balanced": f"{ns.get('Service', 'demo-balanced-1')['status']['loadBalancer']['ingress'][0]['ip']}:9094",
        "node": f"{node}:{ns.get('Service', 'demo-node-1')['spec']['ports'][0]['nodePort']}",
    }
    for name, address in expected.items():
        bootstrap = cluster.status()["listeners"][name].replace("NODE", node)
        assert [each["address"] for each in json.loads(ns.klamm("cluster", "brokers", "-b", bootstrap, "-o", "json").stdout)] == [address]
        ns.klamm("topic", "create", name, "-b", bootstrap)
        ns.klamm("produce", name, "-b", bootstrap, stdin="one\n")

    cluster.change(listeners=None)
    cluster.ready()
    assert sorted(service["metadata"]["name"] for service in ns.list("Service")) == ["demo", "demo-brokers"]


def test_scales_and_rolls_over_a_shared_store(ns):
    """Also Strimzi's 10296: a broker that was scaled away stayed registered, and blocked the next upgrade."""
    operator = start_operator(ns)
    store, variables = ns.s3()
    ns.secret("store", {**variables, "PARTITIONS": "2"})
    config = {"num.partitions": "$(PARTITIONS)", "klamm.format.level.initial": 4}
    cluster = Cluster(ns, replicas=2, store=store, envSecret="store", config=config)
    cluster.ready()
    load = ns.load(ns.address("demo", 9092))
    load.progress()

    cluster.change(replicas=3)
    cluster.ready()
    assert cluster.registered() == [1, 2, 3]
    load.progress()
    cluster.change(replicas=2)
    ns.wait("the stop of broker 3", lambda: not ns.find("StatefulSet", "demo-3"))
    crash(operator)
    cluster.ready()
    ns.wait("two registered brokers", lambda: cluster.registered() == [1, 2])
    assert cluster.ask("cluster", "upgrade", "--dry-run")["level"] == 4
    newest = cluster.ask("cluster", "upgrade", "--dry-run")["target_level"]
    cluster.change(formatLevel=newest)
    ns.wait("the raise", lambda: cluster.status()["formatLevel"] == newest)
    cluster.ready()

    old, since = cluster.pods(), len(ns.kubelet.journal)
    ns.secret("store", {**variables, "PARTITIONS": "4"})
    ns.wait("new pods", lambda: len(cluster.pods()) == 2 and not old.items() & cluster.pods().items(), 300)
    cluster.ready()
    assert ns.kubelet.most_down(since) == 1
    assert "with 4 partitions" in ns.klamm("topic", "create", "later", "-b", "demo:9092").stdout
    cluster.change(replicas=1)
    ns.wait("one registered broker", lambda: cluster.registered() == [1])
    assert not cluster.claims()
    load.check()
    assert_hidden(ns, variables["AWS_SECRET_ACCESS_KEY"])

"""What the chart renders for given values, without a cluster."""

import base64
import json
import re

import pytest
import yaml
from harness.processes import ROOT, run, tool


def template(values, *flags, check=True):
    command = [tool("helm"), "template", "demo", "deploy/helm/klamm", "--values", "-", *flags]
    return run(command, {"KUBECONFIG": "/dev/null"}, ROOT, json.dumps(values), check)


def render(values, *flags):
    """The objects by kind and name."""
    objects = filter(None, yaml.load_all(template(values, *flags).stdout, yaml.CSafeLoader))
    return {(each["kind"], each["metadata"]["name"]): each for each in objects}


def pod(objects):
    return objects["StatefulSet", "demo"]["spec"]["template"]


def broker(objects):
    return pod(objects)["spec"]["containers"][0]


def env(objects):
    """Variables as their text or their source. Server-side apply refuses a name that occurs twice."""
    variables = {each["name"]: each.get("value", each.get("valueFrom")) for each in broker(objects)["env"]}
    assert len(variables) == len(broker(objects)["env"])
    return variables


def secret_value(objects, variable):
    reference = env(objects)[variable]["secretKeyRef"]
    return base64.b64decode(objects["Secret", reference["name"]]["data"][reference["key"]]).decode()


@pytest.mark.parametrize("values", [{}, {"store": "postgres://klamm:hunter2@db/klamm"}])
def test_renders_the_same_each_time(values):
    assert template(values).stdout == template(values).stdout


def test_takes_the_cluster_secret_from_a_given_secret():
    objects = render({"clusterSecret": {"name": "mine", "key": "peers"}})
    assert env(objects)["KLAMM_CLUSTER_SECRET"] == {"secretKeyRef": {"name": "mine", "key": "peers"}}
    assert not [name for kind, name in objects if kind == "Secret"]


SECRETS = {
    "store.meta": "redis://:hunter2@cache:6379",
    "store.index": "postgres://db/klamm?password=hunter2",
    "registry.url": "https://me:hunter2@registry",
    "sasl.first.user": "admin:hunter2",
    "sasl.initial.users": "alice:hunter2",
    "listener.name.outside.sasl.plain.users": "bob:hunter2",
    "ssl.keystore.password": "hunter2",
    "ssl.keystore.key": "hunter2\nhunter2",
    "cluster.secret": "hunter2" * 3,
}


def test_passwords_are_only_in_a_secret():
    store = "postgres://klamm:hunter2@db/klamm"
    values = {"store": store, "config": SECRETS}
    assert "hunter2" not in template(values).stdout
    objects = render(values)
    for key, value in {**SECRETS, "store": store}.items():
        assert secret_value(objects, "KLAMM_" + key.upper().replace(".", "_")) == value


def test_every_key_that_the_broker_hides_is_in_the_secret():
    rows = (ROOT / "docs/reference/configuration.md").read_text().splitlines()
    hidden = [row.split("`")[1] for row in rows if "it is never shown" in row]
    assert len(hidden) > 10
    assert "hunter2" not in template({"config": dict.fromkeys(hidden, "hunter2")}).stdout


def test_a_new_password_restarts_the_brokers():
    assert pod(render({"store": "redis://:old@cache"})) != pod(render({"store": "redis://:new@cache"}))


JOURNAL = "postgres://klamm:hunter2@db/klamm"


@pytest.mark.parametrize("url", [JOURNAL, "postgres://db/klamm?password=hunter2", "rediss://:hunter2@cache"])
def test_the_journal_is_only_in_a_secret(url):
    for values in ({"store": "s3://bucket", "journal": url}, {"store": "s3://bucket", "config": {"store.journal": url}}):
        assert "hunter2" not in template(values).stdout
        assert secret_value(render(values), "KLAMM_STORE_JOURNAL") == url


def test_a_new_journal_or_password_restarts_the_brokers():
    none, old, new = (pod(render({"store": "s3://bucket", "journal": url})) for url in ("", "redis://:old@cache", "redis://:new@cache"))
    assert none != old != new
    assert "KLAMM_STORE_JOURNAL" not in json.dumps(none)


@pytest.mark.parametrize(
    "values",
    [
        {"store": "gs://bucket"},
        {"store": "redis://cache, az://container"},
        {"store": "postgres://db/klamm", "config": {"store.log": "s3://bucket"}},
        {"store": "$(STORE)"},
    ],
)
def test_the_journal_goes_with_any_object_store(values):
    url = "postgres://klamm:$(PASSWORD)@db/klamm"
    assert env(render({**values, "secret": "db", "journal": url}))["KLAMM_STORE_JOURNAL"] == url


@pytest.mark.parametrize(
    "values",
    [
        {"journal": JOURNAL},
        {"config": {"store.journal": JOURNAL}},
        {"journal": JOURNAL, "store": "redis://:hunter2@cache"},
        {"journal": JOURNAL, "config": {"store.log": "tiered+s3://bucket"}},
        {"journal": JOURNAL, "store": "s3://bucket", "config": {"store.log": "redis://cache"}},
    ],
)
def test_refuses_a_journal_without_an_object_store(values):
    done = template(values, check=False)
    assert done.returncode != 0
    assert "journal needs an object store" in done.stderr and "hunter2" not in done.stderr


def test_references_to_variables_are_still_expanded():
    store, address = "postgres://klamm:$(PASSWORD)@db/klamm", "$(POD_NAME).example.com:9092"
    variables = env(render({"store": store, "secret": "db", "config": {"advertised.address": address}}))
    assert (variables["KLAMM_STORE"], variables["KLAMM_ADVERTISED_ADDRESS"]) == (store, address)
    assert next(iter(variables)) == "POD_NAME"


def test_texts_mean_what_they_did_in_the_pod():
    assert secret_value(render({"store": "redis://:pa$$$$(word)@cache"}), "KLAMM_STORE") == "redis://:pa$$(word)@cache"
    store = "redis://:$(redis-password)@$(REDIS_SERVICE_HOST)"
    assert env(render({"store": "redis://:$(redis-password)@cache"}))["KLAMM_STORE"] == "redis://:$(redis-password)@cache"
    objects = render({"store": store, "config": {"advertised.address": "$(KLAMM_PEER_HOST):9092"}})
    assert pod(objects)["spec"].get("enableServiceLinks", True)
    names = list(env(objects))
    assert names.index("KLAMM_PEER_HOST") < names.index("KLAMM_ADVERTISED_ADDRESS")


def test_configuration_values_keep_their_meaning():
    config = {
        "log.cleaner.min.cleanable.ratio": 0.5,
        "message.max.bytes": 10485760,
        "log.retention.bytes": -1,
        "log.retention.ms": "9223372036854775807",
        "auto.create.topics.enable": False,
        "group.initial.rebalance.delay.ms": 0,
        "klamm.log": "debug",
        "sasl.enabled.mechanisms": ["PLAIN", "SCRAM-SHA-256"],
    }
    variables = env(render({"config": config}, "--set", "config.num.partitions=6,config.log.roll.ms=9007199254740993"))
    assert {(name, value) for name, value in variables.items() if isinstance(value, str)} >= {
        ("KLAMM_LOG_CLEANER_MIN_CLEANABLE_RATIO", "0.5"),
        ("KLAMM_MESSAGE_MAX_BYTES", "10485760"),
        ("KLAMM_LOG_RETENTION_BYTES", "-1"),
        ("KLAMM_LOG_RETENTION_MS", "9223372036854775807"),
        ("KLAMM_AUTO_CREATE_TOPICS_ENABLE", "false"),
        ("KLAMM_GROUP_INITIAL_REBALANCE_DELAY_MS", "0"),
        ("KLAMM_LOG", "debug"),
        ("KLAMM_SASL_ENABLED_MECHANISMS", "PLAIN,SCRAM-SHA-256"),
        ("KLAMM_NUM_PARTITIONS", "6"),
        ("KLAMM_LOG_ROLL_MS", "9007199254740993"),
    }


@pytest.mark.parametrize(
    ("values", "rule"),
    [({}, "preferred"), ({"store": "s3://bucket"}, "preferred"), ({"antiAffinity": "required"}, "required")],
)
def test_brokers_avoid_each_others_nodes(values, rule):
    assert list(pod(render(values))["spec"]["affinity"]["podAntiAffinity"]) == [f"{rule}DuringSchedulingIgnoredDuringExecution"]


def test_own_affinity_adds_to_the_charts():
    required = "requiredDuringSchedulingIgnoredDuringExecution"
    other = {"topologyKey": "kubernetes.io/hostname", "labelSelector": {"matchLabels": {"app": "db"}}}
    values = {"antiAffinity": "required", "affinity": {"podAntiAffinity": {required: [other]}}}
    terms = pod(render(values))["spec"]["affinity"]["podAntiAffinity"][required]
    assert [term["labelSelector"]["matchLabels"]["app"] for term in terms] == ["db", "demo"]
    assert "affinity" not in pod(render({"antiAffinity": "none"}))["spec"]


def test_pods_have_a_service_account_if_asked():
    assert "serviceAccountName" not in pod(render({}))["spec"], "the default account may have a cloud role or pull secrets"
    assert ("ServiceAccount", "demo") in render({"serviceAccount": {"create": True}})
    role = {"eks.amazonaws.com/role-arn": "arn:aws:iam::1:role/klamm"}
    objects = render({"serviceAccount": {"annotations": role}})
    assert pod(objects)["spec"]["serviceAccountName"] == "demo"
    assert objects["ServiceAccount", "demo"]["metadata"]["annotations"] == role
    objects = render({"serviceAccount": {"name": "mine"}})
    assert pod(objects)["spec"]["serviceAccountName"] == "mine"
    assert not objects.keys() & {("ServiceAccount", "demo"), ("ServiceAccount", "mine")}


def test_pods_take_labels_and_annotations():
    objects = render({"podLabels": {"azure.workload.identity/use": True}, "podAnnotations": {"prometheus.io/port": 8080}})
    assert pod(objects)["metadata"]["labels"].items() >= {("azure.workload.identity/use", "true"), ("app", "demo")}
    assert pod(objects)["metadata"]["annotations"]["prometheus.io/port"] == "8080"
    assert objects["StatefulSet", "demo"]["spec"]["selector"] == {"matchLabels": {"app": "demo"}}


@pytest.mark.parametrize("values", [{}, {"podSecurityContext": None}])
def test_the_kubelet_does_not_reopen_private_files_to_the_group(values):
    assert pod(render(values))["spec"]["securityContext"]["fsGroupChangePolicy"] == "OnRootMismatch"


def test_scaling_restarts_no_broker():
    assert pod(render({"replicas": 3})) == pod(render({"replicas": 5}))


def test_values_of_the_first_chart_still_work():
    image = {"repository": "example.com/klamm", "tag": 2, "pullPolicy": "Always"}
    disk = {"size": "1Ti", "class": "fast"}
    objects = render({"replicas": "5", "image": image, "secret": "aws", "disk": disk, "config": None, "resources": {"limits": None}})
    spec = objects["StatefulSet", "demo"]["spec"]
    claim = {"accessModes": ["ReadWriteOnce"], "storageClassName": "fast", "resources": {"requests": {"storage": "1Ti"}}}
    assert (spec["replicas"], spec["serviceName"]) == (5, "demo-brokers")
    assert spec["volumeClaimTemplates"] == [{"metadata": {"name": "data"}, "spec": claim}]
    assert (broker(objects)["image"], broker(objects)["imagePullPolicy"]) == ("example.com/klamm:2", "Always")
    assert broker(objects)["envFrom"] == [{"secretRef": {"name": "aws"}}]
    assert "limits" not in broker(objects)["resources"]


def refused_paths(values):
    done = template(values, check=False)
    assert done.returncode != 0 and "hunter2" not in done.stderr
    return re.findall(r'^  "(.*?)": ', done.stderr, re.MULTILINE)


def test_refuses_unknown_and_malformed_values_all_at_once():
    values = {
        "replica": 5,
        "image": {"digest": "hunter2"},
        "tls": True,
        "env": {"PASSWORD": "hunter2"},
        "imagePullSecrets": ["registry"],
        "serviceAccount": {"create": "yes", "automountToken": True},
        "antiAffinity": "hard",
        "podLabels": {"app": "other"},
        "two\nlines": 1,
    }
    paths = "antiAffinity env image.digest imagePullSecrets podLabels.app replica serviceAccount.automountToken serviceAccount.create tls"
    assert refused_paths(values) == [*paths.split(), r"two\nlines"]


@pytest.mark.parametrize(
    ("values", "path"),
    [
        ({"tsl": {"secret": "tls"}}, "tsl"),
        ({"tls": {"secretName": "tls"}}, "tls.secretName"),
        ({"tls": {"enabled": True}}, "tls.enabled"),
        ({"tls": "tls"}, "tls"),
        ({"tls": {"secret": 1}}, "tls.secret"),
        ({"antiAffinity": False}, "antiAffinity"),
    ],
)
def test_refuses_a_mistyped_value(values, path):
    assert refused_paths(values) == [path]


def test_accepts_empty_values_and_those_of_a_parent_chart():
    values = {"store": "s3://bucket", "disk": {"size": ""}, "image": {"pullPolicy": ""}, "secret": False, "config": [], "env": {}}
    assert render({**values, "global": {"a": 1}, "enabled": True})


def test_null_removes_an_unknown_value():
    assert render({"team": "data"}, "--set", "team=null") == render({})


def test_a_null_does_not_stop_the_brokers():
    assert render({"store": "s3://bucket", "replicas": None})["StatefulSet", "demo"]["spec"]["replicas"] != 0


def test_refuses_settings_without_effect():
    config = {"klamm.log": "info", "log": "debug", "log.retention.ms": 9223372036854775807, "cluster.secret": "hunter2"}
    values = {"config": config, "env": [{"name": "KLAMM_LOG", "value": "warn"}], "tls": {"caKey": "ca.crt"}, "clusterSecret": {"name": "a"}}
    assert refused_paths(values) == ["clusterSecret", "config.klamm.log", "config.log.retention.ms", "env.KLAMM_LOG", "tls.caKey"]


@pytest.mark.parametrize(
    ("values", "message"),
    [
        ({"replicas": -1}, "/replicas"),
        ({"disk": {"size": "20GB"}}, "/disk/size"),
        ({"tls": {"secret": "tls"}, "config": {"ssl.client.auth": "required"}}, "listener.name.ssl.ssl.client.auth"),
    ],
)
def test_refuses_bad_values(values, message):
    done = template(values, check=False)
    assert done.returncode != 0
    assert message in done.stderr


def test_the_manual_has_every_value():
    manual = (ROOT / "docs/operate/helm.md").read_text()
    values = yaml.safe_load((ROOT / "deploy/helm/klamm/values.yaml").read_text())
    assert [name for name in values if f"`{name}`" not in manual and f"`{name}." not in manual] == []


def test_pods_have_one_folder_for_temporary_files():
    own = {"volumes": [{"name": "large", "emptyDir": {}}], "volumeMounts": [{"name": "large", "mountPath": "/tmp"}]}
    for values, name in [({}, "klamm-tmp"), (own, "large")]:
        assert [each["name"] for each in broker(render(values))["volumeMounts"] if each["mountPath"] == "/tmp"] == [name]

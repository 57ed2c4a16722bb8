"""A move by HTTP alone."""

from contextlib import ExitStack

from clusters import assert_equal, numbered
from klamm_harness import claim_address, eventually


def test_from_the_dry_run_to_the_stop(source, target, mirror_of, name):
    path = mirror_of(source).path
    source.create(name, 2)
    source.produce(name, numbered(5))
    settings = {"source": {"bootstrap": [source.address]}, "topics": [name], "sync_interval_ms": 200}
    plan = target.call("PUT", f"{path}?dry_run=true", settings)
    assert plan["topics"] == [{"name": name, "partitions": 2, "offsets": 5}]
    assert target.request("GET", path)[0] == 404

    assert target.call("PUT", path, settings) == plan
    eventually(lambda: [(each["name"], each["lag"]) for each in target.call("GET", path)["topics"]], [(name, 0)])
    assert name in [each["name"] for each in target.call("GET", "/api/v1/mirrors")["mirrors"]]
    assert target.request("GET", f"{path}/verification")[0] == 404
    target.call("POST", f"{path}/verification", {"topics": []})
    eventually(lambda: target.call("GET", f"{path}/verification")["is_running"], False)
    verification = target.call("GET", f"{path}/verification")
    assert (verification["records"], verification["differences"]) == (5, [])

    assert target.call("DELETE", path) == {"read_only_topics": [name]}
    status, refusal = target.request("POST", f"{path}/promotion", {})
    assert status == 422 and refusal["obstacles"]
    target.call("PUT", path, settings)
    eventually(lambda: target.request("POST", f"{path}/promotion", {"topics": [], "force": False})[1]["promoted"], [name])
    assert target.call("DELETE", path) == {"read_only_topics": []}
    assert target.request("GET", path)[0] == 404
    assert_equal(source, target, name)


def test_bad_settings_are_refused_with_the_cause(source, target, mirror_of):
    path, good = mirror_of(source).path, {"source": {"bootstrap": [source.address]}}
    login = {"mechanism": "GSSAPI", "user": "alice", "password": "wonderland"}
    with ExitStack() as stack:
        nobody = claim_address(stack)
        for settings, cause in [
            ({"source": {"bootstrap": []}}, "no address"),
            ({"source": {"bootstrap": [nobody]}}, nobody),
            ({"source": {"bootstrap": [target.address]}}, "this very cluster"),
            ({"source": good["source"] | {"sasl": login}}, "mechanism"),
            (good | {"topic": ["orders"]}, "topic"),
            (good | {"throttle": 0}, "throttle"),
            (good | {"sync_interval_ms": 0}, "interval"),
        ]:
            status, body = target.request("PUT", path, settings)
            assert status >= 400 and cause in body["error"] and "wonderland" not in str(body), (settings, status, body)
    assert target.request("GET", path)[0] == 404

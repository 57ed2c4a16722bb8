"""Calls a broker that has TLS and logins. alice may read and write the topic t, to which a Kafka client has written one record."""

import base64, os, sys, time

import grpc
from klamm.v1 import broker_pb2 as klamm
from klamm.v1.broker_pb2_grpc import BrokerServiceStub

channel = grpc.secure_channel(sys.argv[1], grpc.ssl_channel_credentials(open(os.environ["KLAMM_TLS_CA"], "rb").read()))
broker, code = BrokerServiceStub(channel), grpc.StatusCode
login = lambda text: {"metadata": [("authorization", "Basic " + base64.b64encode(text).decode())]}
alice = login(b"alice:wonderland")
publish = lambda topic, *values: klamm.PublishRequest(topic=topic, messages=[klamm.Message(value=value) for value in values])

assert channel.unary_unary("/grpc.health.v1.Health/Check")(b"") == b"\x08\x01", "SERVING, without a login"
services = channel.stream_stream("/grpc.reflection.v1.ServerReflection/ServerReflectionInfo")(iter([b"\x3a\x00"]), **alice)
assert b"klamm.v1.BrokerService" in next(services)
assert broker.Publish.future(publish("t", b"x")).code() == code.UNAUTHENTICATED
assert broker.Publish.future(publish("t", b"x"), **login(b"alice:guessed")).code() == code.UNAUTHENTICATED
assert broker.Publish.future(publish("other", b"x"), **alice).code() == code.PERMISSION_DENIED
assert next(broker.Consume(klamm.ConsumeRequest(topics=["t"], earliest=True), **alice)).messages[0].value == b"by kafka"

# A subscription begins when it is made, and a second one changes nothing.
group = broker.Register(klamm.RegisterRequest(), **alice).group
for value in [b"a", b"b"]:
    broker.Subscribe(klamm.SubscribeRequest(group=group, topic="t"), **alice)
    broker.Publish(publish("t", value), **alice)
assert broker.Register(klamm.RegisterRequest(group=group), **alice).topics == ["t"]
stream = broker.Consume(klamm.ConsumeRequest(group=group), **alice)
consumer = next(stream).consumer
assert [message.value for message in next(stream).messages] == [b"a", b"b"]

elsewhere = broker.Acknowledge.future(klamm.AcknowledgeRequest(consumer="7-0"), **alice)
assert elsewhere.code() == code.FAILED_PRECONDITION and ("klamm-broker-id", "7") in elsewhere.trailing_metadata()
broker.Acknowledge(klamm.AcknowledgeRequest(consumer=consumer, messages=[klamm.Position(topic="t", offset=2)], cumulative=True), **alice)
stream.cancel()
state = lambda: broker.GetMetrics(klamm.GetMetricsRequest(), **alice).groups[0]
while state().state != "Empty":
    time.sleep(0.1)
assert state().lag == 0
broker.UpdateOffset(klamm.UpdateOffsetRequest(group=group, positions=[klamm.Position(topic="t", offset=0)]), **alice)
assert state().lag == 3

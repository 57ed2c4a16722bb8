"""Makes every mistake that a program can make by gRPC, and checks what it is told."""

import sys, time

import grpc
from klamm.v1 import broker_pb2 as klamm
from klamm.v1.broker_pb2_grpc import BrokerServiceStub


def refused(code, call, *arguments, **more):
    try:
        answer = call(*arguments, **more)
        if hasattr(answer, "__next__"):
            next(answer)
    except grpc.RpcError as error:
        assert error.code() == code, f"{error.code()} instead of {code}: {error.details()}"
        assert error.details(), "it says nothing"
        return
    raise AssertionError(f"{call._method} was not refused with {code}")


with grpc.insecure_channel(sys.argv[1], options=[("grpc.max_send_message_length", -1)]) as channel:
    broker = BrokerServiceStub(channel)
    broker.CreateTopic(klamm.CreateTopicRequest(name="t", partitions=2))
    code = grpc.StatusCode
    publish = lambda topic="t", **message: klamm.PublishRequest(topic=topic, messages=[klamm.Message(**message)])

    refused(code.ALREADY_EXISTS, broker.CreateTopic, klamm.CreateTopicRequest(name="t"))
    refused(code.INVALID_ARGUMENT, broker.CreateTopic, klamm.CreateTopicRequest(name="a/b"))
    refused(code.INVALID_ARGUMENT, broker.CreateTopic, klamm.CreateTopicRequest(name="u", partitions=0))
    refused(code.NOT_FOUND, broker.DeleteTopic, klamm.DeleteTopicRequest(name="absent"))
    refused(code.NOT_FOUND, broker.Publish, publish("absent", value=b"x"))
    refused(code.OUT_OF_RANGE, broker.Publish, publish(partition=2, value=b"x"))
    refused(code.OUT_OF_RANGE, broker.Publish, publish(partition=-1, value=b"x"))
    refused(code.INVALID_ARGUMENT, broker.Publish, publish(value=b"x" * 2_000_000))
    refused(code.OUT_OF_RANGE, broker.Publish, publish(value=b"x" * 20_000_000))
    refused(code.INVALID_ARGUMENT, broker.Consume, klamm.ConsumeRequest())
    refused(code.NOT_FOUND, broker.Consume, klamm.ConsumeRequest(topics=["absent"]))
    refused(code.OUT_OF_RANGE, broker.Consume, klamm.ConsumeRequest(topics=["t"], partitions=[7]))
    refused(code.OUT_OF_RANGE, broker.Consume, klamm.ConsumeRequest(topics=["t"], offset=99))
    refused(code.INVALID_ARGUMENT, broker.Consume, klamm.ConsumeRequest(topics=["t"], group="g", partitions=[0]))
    refused(code.INVALID_ARGUMENT, broker.Consume, klamm.ConsumeRequest(topics=["t"], where="region = 'eu'"))
    refused(code.NOT_FOUND, broker.Acknowledge, klamm.AcknowledgeRequest(consumer="nobody"))
    refused(code.DEADLINE_EXCEEDED, broker.Consume, klamm.ConsumeRequest(topics=["t"]), timeout=0.5)

    # A part of a request fails: the rest is written.
    both = klamm.PublishRequest(topic="t", messages=[klamm.Message(partition=0, value=b"x"), klamm.Message(partition=5, value=b"x")])
    told = broker.Publish(both).published
    assert told[0].offset == 0 and told[1].offset == -1 and "partition 5" in told[1].error, told

    # What is not acknowledged comes again, and the stream waits once so much is open.
    broker.CreateTopic(klamm.CreateTopicRequest(name="jobs", partitions=1))
    broker.Publish(klamm.PublishRequest(topic="jobs", messages=[klamm.Message(value=b"%d" % n) for n in range(5)]))
    asked = klamm.ConsumeRequest(topics=["jobs"], group="g", earliest=True, unacknowledged_max=1)
    for acknowledged in range(2):
        stream = broker.Consume(asked)
        consumer = next(stream).consumer
        (only,) = next(stream).messages
        assert only.offset == acknowledged, only
        position = klamm.Position(topic="jobs", partition=0, offset=only.offset)
        broker.Acknowledge(klamm.AcknowledgeRequest(consumer=consumer, messages=[position]))
        stream.cancel()
        # The member commits what was acknowledged, and then leaves.
        deadline = time.monotonic() + 60
        while (state := broker.GetMetrics(klamm.GetMetricsRequest()).groups[0].state) != "Empty":
            assert time.monotonic() < deadline, state
            time.sleep(0.05)

    # Streams that nobody reads cost little, and hold nobody up.
    for _ in range(200):
        broker.Publish(publish(value=b"x" * 100_000))
    idle = [broker.Consume(klamm.ConsumeRequest(topics=["t"], earliest=True)) for _ in range(100)]
    assert broker.Publish(publish(value=b"y"), timeout=60).published[0].offset >= 0
    time.sleep(3)
    for stream in idle:
        stream.cancel()

# There may be so many streams, and no more.
channels = [grpc.insecure_channel(sys.argv[1], options=[("grpc.use_local_subchannel_pool", 1)]) for _ in range(6)]
streams = [BrokerServiceStub(channel).Consume(klamm.ConsumeRequest(topics=["t"])) for channel in channels for _ in range(175)]
refused_streams = 0
deadline = time.monotonic() + 90
while refused_streams < 50 and time.monotonic() < deadline:
    time.sleep(0.2)
    refused_streams = sum(stream.done() and stream.code() == code.RESOURCE_EXHAUSTED for stream in streams)
assert refused_streams == 50, refused_streams
for channel in channels:
    channel.close()
print("all mistakes were told")

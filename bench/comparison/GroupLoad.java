// The members of a consumer group or a share group, by Apache Kafka's Java client. They live from one job of JavaLoad to the next.

import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.BitSet;
import java.util.Collection;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicReference;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.AlterConfigOp;
import org.apache.kafka.clients.admin.ConfigEntry;
import org.apache.kafka.clients.consumer.ConsumerRebalanceListener;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.common.GroupState;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.errors.WakeupException;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;

final class GroupLoad {
    private static final int PATIENCE_S = 120;
    private static final int SILENCE_S = 45;
    private static final ByteArrayDeserializer BYTES = new ByteArrayDeserializer();

    private final ExecutorService threads = Executors.newCachedThreadPool(task -> {
        var thread = new Thread(task);
        thread.setDaemon(true);
        return thread;
    });
    private final List<KafkaConsumer<byte[], byte[]>> consumers = new ArrayList<>();
    private final List<KafkaShareConsumer<byte[], byte[]>> workers = new ArrayList<>();
    /** The threads that poll `consumers`. */
    private final List<Future<?>> polling = new ArrayList<>();
    /** The first error of a member, in whichever thread. */
    private final AtomicReference<Exception> failure = new AtomicReference<>();
    /** By partition, the offsets that `workers` have got. */
    private final Map<Integer, BitSet> delivered = new HashMap<>();

    /** Who owns which partition, as the members' callbacks report it. */
    private static final class Ownership {
        private final Map<TopicPartition, Integer> owners = new HashMap<>();
        private final int[] counts;
        private final int partitions;
        private long balancedAtNs;
        private boolean balanced;
        private String conflict;

        Ownership(int members, int partitions) {
            this.counts = new int[members];
            this.partitions = partitions;
        }

        synchronized void assign(int member, Collection<TopicPartition> added) {
            for (var partition : added) {
                Integer other = owners.put(partition, member);
                if (other != null) {
                    conflict = "members " + other + " and " + member + " both own " + partition;
                }
            }
            counts[member] += added.size();
            var sizes = Arrays.stream(counts).summaryStatistics();
            if (!balanced && owners.size() == partitions && sizes.getMax() - sizes.getMin() <= 1) {
                balanced = true;
                balancedAtNs = System.nanoTime();
            }
        }

        synchronized void revoke(int member, Collection<TopicPartition> removed) {
            removed.forEach(partition -> owners.remove(partition, member));
            counts[member] -= removed.size();
        }

        synchronized boolean isBalanced() {
            if (conflict != null) {
                throw new IllegalStateException(conflict);
            }
            return balanced;
        }
    }

    /** What the workers have got in one job. A record counts once, however often it comes. */
    private final class Tally {
        private long records, bytes, checksum, repeated, lastAtNs = System.nanoTime();

        void add(ConsumerRecords<byte[], byte[]> batch) {
            for (var partition : batch.partitions()) {
                var some = batch.records(partition);
                long[] checksums = some.stream().mapToLong(each -> JavaLoad.crc(each.value())).toArray();
                synchronized (this) {
                    BitSet seen = delivered.computeIfAbsent(partition.partition(), index -> new BitSet());
                    for (int at = 0; at < checksums.length; at++) {
                        int offset = Math.toIntExact(some.get(at).offset());
                        if (seen.get(offset)) {
                            repeated++;
                            continue;
                        }
                        seen.set(offset);
                        records++;
                        bytes += some.get(at).value().length;
                        checksum += checksums[at];
                        lastAtNs = System.nanoTime();
                    }
                }
            }
        }

        synchronized boolean lacks(long wanted) {
            if (records < wanted && System.nanoTime() - lastAtNs > TimeUnit.SECONDS.toNanos(SILENCE_S)) {
                throw new IllegalStateException("got " + records + " of " + wanted + " records, then nothing for " + SILENCE_S + " s");
            }
            return records < wanted;
        }
    }

    /** Creates `members` consumers of the consumer protocol. They do not subscribe yet. */
    Map<String, Number> createConsumers(JavaLoad.Job job) {
        Map<String, Object> config = job.config();
        config.putAll(Map.of("group.id", job.text("group"), "group.protocol", "consumer"));
        for (int member = 0; member < job.number("members"); member++) {
            consumers.add(new KafkaConsumer<>(config, BYTES, BYTES));
        }
        return Map.of();
    }

    /** All consumers subscribe at once, and poll until they leave. It ends when each owns its even share of the partitions. */
    Map<String, Number> settle(JavaLoad.Job job) throws Exception {
        var ownership = new Ownership(consumers.size(), job.number("partitions"));
        long began = System.nanoTime();
        for (int member = 0; member < consumers.size(); member++) {
            int index = member;
            var consumer = consumers.get(member);
            polling.add(threads.submit(() -> poll(consumer, job.text("topic"), index, ownership)));
        }
        await("each member has its share of the partitions", 5, ownership::isBalanced);
        return Map.of("seconds", (ownership.balancedAtNs - began) / 1e9);
    }

    private void poll(KafkaConsumer<byte[], byte[]> consumer, String topic, int member, Ownership ownership) {
        try {
            consumer.subscribe(List.of(topic), new ConsumerRebalanceListener() {
                @Override
                public void onPartitionsAssigned(Collection<TopicPartition> partitions) {
                    ownership.assign(member, partitions);
                }

                @Override
                public void onPartitionsRevoked(Collection<TopicPartition> partitions) {
                    ownership.revoke(member, partitions);
                }
            });
            while (true) {
                consumer.poll(Duration.ofSeconds(1));
            }
        } catch (WakeupException leaving) {
            // `leave` closes the consumer.
        } catch (RuntimeException error) {
            failure.compareAndSet(null, error);
        }
    }

    /** The coordinator agrees that the consumer group is stable, with all members. */
    Map<String, Number> confirm(JavaLoad.Job job) throws Exception {
        String group = job.text("group");
        try (var admin = Admin.create(job.config())) {
            await("the coordinator calls the group stable", 100, () -> {
                var found = admin.describeConsumerGroups(List.of(group)).all().get().get(group);
                return found.groupState() == GroupState.STABLE && found.members().size() == consumers.size();
            });
        }
        return Map.of();
    }

    /** Creates `members` share consumers. It ends when all have their partitions in the group's last epoch. */
    Map<String, Number> startWorkers(JavaLoad.Job job) throws Exception {
        String group = job.text("group");
        try (var admin = Admin.create(job.config())) {
            // Otherwise the group would skip what is produced before a partition's first fetch.
            var earliest = new AlterConfigOp(new ConfigEntry("share.auto.offset.reset", "earliest"), AlterConfigOp.OpType.SET);
            admin.incrementalAlterConfigs(Map.of(new ConfigResource(ConfigResource.Type.GROUP, group), List.of(earliest))).all().get();
            Map<String, Object> config = job.config();
            config.put("group.id", group);
            for (int member = 0; member < job.number("members"); member++) {
                var worker = new KafkaShareConsumer<>(config, BYTES, BYTES);
                workers.add(worker);
                worker.setAcknowledgementCommitCallback((offsets, error) -> failure.compareAndSet(null, error));
                worker.subscribe(List.of(job.text("topic")));
            }
            await("each share consumer has partitions", 100, () -> {
                workers.forEach(worker -> worker.poll(Duration.ofMillis(10)));
                return admin.listGroups().all().get().stream().anyMatch(each -> each.groupId().equals(group)) && isAssigned(admin, group);
            });
        }
        return Map.of();
    }

    private boolean isAssigned(Admin admin, String group) throws Exception {
        var found = admin.describeShareGroups(List.of(group)).all().get().get(group);
        return found.members().size() == workers.size() && found.members().stream()
                .allMatch(member -> member.memberEpoch() == found.groupEpoch() && !member.assignment().topicPartitions().isEmpty());
    }

    /** The share consumers take and accept `records` that they have not had. The clock stops at the last one, before its acceptance. */
    Map<String, Number> drain(JavaLoad.Job job) throws Exception {
        long wanted = job.number("records"), beganCpuNs = JavaLoad.cpuNs(), began = System.nanoTime();
        var tally = new Tally();
        var failed = new AtomicBoolean();
        inParallel(workers.stream().<Runnable>map(worker -> () -> {
            try {
                while (!failed.get() && tally.lacks(wanted)) {
                    tally.add(worker.poll(Duration.ofMillis(100)));
                }
                worker.commitSync().values().forEach(error -> error.ifPresent(found -> failure.compareAndSet(null, found)));
            } catch (RuntimeException error) {
                failed.set(true);
                throw error;
            }
        }).toList());
        rethrow();
        Map<String, Number> reply = JavaLoad.totals(tally.records, tally.bytes, tally.checksum, tally.lastAtNs - began);
        reply.putAll(Map.of("repeated", tally.repeated, "cpu_s", (JavaLoad.cpuNs() - beganCpuNs) / 1e9));
        return reply;
    }

    /** All members leave their group. */
    Map<String, Number> leave() throws Exception {
        try {
            if (!polling.isEmpty()) {
                consumers.forEach(KafkaConsumer::wakeup);
            }
            for (var each : polling) {
                each.get();
            }
            List<Runnable> closings = new ArrayList<>();
            consumers.forEach(consumer -> closings.add(consumer::close));
            workers.forEach(worker -> closings.add(worker::close));
            inParallel(closings);
        } finally {
            List.of(consumers, workers, polling).forEach(List::clear);
            delivered.clear();
            failure.set(null);
        }
        return Map.of();
    }

    private void inParallel(List<Runnable> tasks) throws Exception {
        for (var each : threads.invokeAll(tasks.stream().map(Executors::callable).toList())) {
            each.get();
        }
    }

    private void await(String what, int intervalMs, Callable<Boolean> isTrue) throws Exception {
        long deadline = System.nanoTime() + TimeUnit.SECONDS.toNanos(PATIENCE_S);
        while (!isTrue.call()) {
            rethrow();
            if (System.nanoTime() - deadline > 0) {
                throw new IllegalStateException("waited " + PATIENCE_S + " s in vain until " + what);
            }
            Thread.sleep(intervalMs);
        }
    }

    private void rethrow() throws Exception {
        if (failure.get() != null) {
            throw failure.get();
        }
    }
}

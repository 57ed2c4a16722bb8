# Rules for Prometheus: rule_files: [alerts.yml]
groups:
  - name: klamm
    rules:
      - alert: KlammIsDown
        expr: up{job="klamm"} == 0
        for: 1m
        annotations: { summary: "{{ $labels.instance }} does not answer" }
      - alert: KlammHasOfflinePartitions
        expr: max(klamm_offline_partitions) > 0
        for: 1m
        annotations: { summary: "{{ $value }} partitions have no leader: klamm cluster status" }
      - alert: KlammTopicTakesNoWrites
        expr: max by (topic) (klamm_topic_unwritable) > 0
        for: 1m
        annotations: { summary: "A partition of {{ $labels.topic }} takes no writes: klamm cluster status" }
      - alert: KlammIsUnhealthy
        expr: max by (kind) (klamm_health_problems) > 0
        for: 5m
        annotations: { summary: "The cluster has a problem of the kind {{ $labels.kind }}: klamm cluster status" }
      - alert: KlammAnswersWithErrors
        expr: sum by (api) (rate(klamm_request_errors_total[5m])) / sum by (api) (rate(klamm_request_duration_seconds_count[5m])) > 0.05
        for: 10m
        annotations: { summary: "More than 5 % of {{ $labels.api }} requests fail" }
      - alert: KlammIsSlow
        expr: histogram_quantile(0.99, sum by (le) (rate(klamm_request_duration_seconds_bucket{api="Produce"}[5m]))) > 1
        for: 10m
        annotations: { summary: "1 % of Produce requests take longer than a second: look at the disk or the store" }
      - alert: KlammLacksCopies
        expr: sum(kafka_topic_partition_under_replicated_partition) > 0
        for: 10m
        annotations: { summary: "{{ $value }} partitions have too few copies: a broker is away" }
      - alert: KlammGroupFallsBehind
        expr: sum by (consumergroup, topic) (clamp_min(max by (topic, partition) (kafka_topic_partition_current_offset) - on (topic, partition) group_right max by (consumergroup, topic, partition) (kafka_consumergroup_current_offset), 0) - clamp_min(max by (topic, partition) (kafka_topic_partition_oldest_offset) - on (topic, partition) group_right max by (consumergroup, topic, partition) (kafka_consumergroup_current_offset), 0)) > 100000 and deriv(sum by (consumergroup, topic) (clamp_min(max by (topic, partition) (kafka_topic_partition_current_offset) - on (topic, partition) group_right max by (consumergroup, topic, partition) (kafka_consumergroup_current_offset), 0) - clamp_min(max by (topic, partition) (kafka_topic_partition_oldest_offset) - on (topic, partition) group_right max by (consumergroup, topic, partition) (kafka_consumergroup_current_offset), 0))[10m:1m]) > 0
        for: 10m
        annotations: { summary: "{{ $labels.consumergroup }} is {{ $value }} records behind in {{ $labels.topic }}" }
      - alert: KlammTransactionHoldsReadersBack
        expr: sum by (topic) ((kafka_topic_partition_current_offset - klamm_partition_last_stable_offset) > 0 and changes(klamm_partition_last_stable_offset[15m]) == 0) > 0
        for: 15m
        annotations: { summary: "A transaction is open in {{ $labels.topic }}: klamm txn list --topic {{ $labels.topic }}" }
      - alert: KlammMirrorIsStalled
        expr: max by (mirror) (klamm_mirror_stalled) > 0
        for: 5m
        annotations: { summary: "Mirror {{ $labels.mirror }} does not copy some topics: klamm mirror status --name {{ $labels.mirror }}" }
      - alert: KlammMirrorFallsBehind
        expr: sum by (mirror) (klamm_mirror_lag) > 100000 and deriv(sum by (mirror) (klamm_mirror_lag)[10m:1m]) > 0
        for: 10m
        annotations: { summary: "Mirror {{ $labels.mirror }} is {{ $value }} offsets behind, and the lag grows: look at its throttle and the network" }
      - alert: KlammDiskFillsUp
        expr: min by (instance) (klamm_disk_free_bytes / klamm_disk_size_bytes) < 0.1
        for: 10m
        annotations: { summary: "{{ $labels.instance }} has less than 10 % of its disk free: add space, or keep less (retention.ms)" }
      - alert: KlammWritesSlowly
        expr: histogram_quantile(0.99, sum by (instance, le) (rate(klamm_journal_append_seconds_bucket[5m]))) > 0.5
        for: 10m
        annotations: { summary: "1 % of writes of {{ $labels.instance }} take longer than half a second: look at its disk or its store" }

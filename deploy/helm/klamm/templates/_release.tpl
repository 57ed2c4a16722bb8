{{- /* The objects' parts. Each takes the map of klamm.context. `lookup` finds nothing under `helm template`. */ -}}

{{- define "klamm.labels" -}}
{{ toJson (dict "app" .Release.Name "app.kubernetes.io/name" "klamm" "app.kubernetes.io/instance" .Release.Name) }}
{{- end -}}

{{- define "klamm.podLabels" -}}
  {{- $labels := include "klamm.texts" .Values.podLabels | fromJson -}}
  {{- if ne (dig "app" .Release.Name $labels) .Release.Name -}}
    {{- $_ := set .problems "podLabels.app" "the chart selects its pods by that label; use another one" -}}
  {{- end -}}
  {{- merge (omit $labels "app") (include "klamm.labels" . | fromJson) | toJson -}}
{{- end -}}

{{- /*
Chart 0.1.0 has a variable twice if `config` overrides one of its own. A patch that drops one of the two drops both, and the brokers
would lose the setting. A container with another name is replaced whole; it then keeps that name.
*/ -}}
{{- define "klamm.containerName" -}}
  {{- $name := "klamm" -}}
  {{- range lookup "apps/v1" "StatefulSet" .Release.Namespace .Release.Name | dig "spec" "template" "spec" "containers" list -}}
    {{- $variables := dict -}}
    {{- range .env }}{{ $_ := set $variables .name true }}{{ end -}}
    {{- if or (eq .name "klamm-broker") (and (eq .name "klamm") (lt (len $variables) (len (.env | default list)))) -}}
      {{- $name = "klamm-broker" -}}
    {{- end -}}
  {{- end -}}
  {{- $name -}}
{{- end -}}

{{- /*
Where the cluster secret is: "reference" for secretKeyRef, "isGenerated", and "kept", the data of chart 0.1.0's random Secret.
Brokers with different secrets can't talk to each other, so a release that has that Secret keeps it.
*/ -}}
{{- define "klamm.clusterSecret" -}}
  {{- $found := dict -}}
  {{- $settings := .settings -}}
  {{- $old := lookup "v1" "Secret" .Release.Namespace (print .Release.Name "-cluster") -}}
  {{- if eq (dig "metadata" "annotations" "meta.helm.sh/release-name" "" $old) .Release.Name -}}
    {{- $_ := set $found "kept" $old.data -}}
  {{- end -}}
  {{- if or .Values.store (hasKey $settings.secret "KLAMM_CLUSTER_SECRET") (hasKey $settings.plain "KLAMM_CLUSTER_SECRET") -}}
    {{- if (.Values.clusterSecret).name }}{{ $_ := set .problems "clusterSecret" "it has no effect with store, or with cluster.secret in config" }}{{ end -}}
  {{- else if (.Values.clusterSecret).name -}}
    {{- $_ := set $found "reference" (dict "name" .Values.clusterSecret.name "key" (.Values.clusterSecret.key | default "secret")) -}}
  {{- else if dig "data" "secret" "" $old -}}
    {{- $_ := set $found "reference" (dict "name" $old.metadata.name "key" "secret") -}}
  {{- else -}}
    {{- $_ := set $found "reference" (dict "name" (print .Release.Name "-peers") "key" "token") -}}
    {{- $_ := set $found "isGenerated" true -}}
  {{- end -}}
  {{- toJson $found -}}
{{- end -}}

{{- /*
The pods' service account: "name" and "isCreated". Unless values ask for another one it is the namespace's default account, which may
have a cloud role or pull secrets.
*/ -}}
{{- define "klamm.serviceAccount" -}}
  {{- $values := .Values.serviceAccount | default dict -}}
  {{- if dig "create" $values.annotations $values -}}
    {{- toJson (dict "name" ($values.name | default .Release.Name) "isCreated" true) -}}
  {{- else -}}
    {{- range $key := list "annotations" "automountToken" -}}
      {{- if get $values $key }}{{ $_ := set $.problems (print "serviceAccount." $key) "it needs serviceAccount.create=true" }}{{ end -}}
    {{- end -}}
    {{- toJson (dict "name" $values.name) -}}
  {{- end -}}
{{- end -}}

{{- /* Not required by default: there may be fewer nodes than brokers, or several brokers may be bound to one node by their disks. */ -}}
{{- define "klamm.affinity" -}}
  {{- $affinity := deepCopy (.Values.affinity | default dict) -}}
  {{- $rule := .Values.antiAffinity | default "preferred" -}}
  {{- if ne $rule "none" -}}
    {{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" (dict "matchLabels" (dict "app" .Release.Name)) -}}
    {{- $term = eq $rule "required" | ternary $term (dict "weight" 100 "podAffinityTerm" $term) -}}
    {{- $field := print $rule "DuringSchedulingIgnoredDuringExecution" -}}
    {{- $anti := $affinity.podAntiAffinity | default dict -}}
    {{- $_ := set $affinity "podAntiAffinity" (set $anti $field (append (get $anti $field | default list) $term)) -}}
  {{- end -}}
  {{- toJson $affinity -}}
{{- end -}}

{{- /*
Refuses to drop pods whose disks still hold replicas. A broker that was removed refuses to start, and its pod's status has the reason.
Scaling to 0 stops the whole cluster, which is safe.
*/ -}}
{{- define "klamm.checkScaleIn" -}}
  {{- $installed := lookup "apps/v1" "StatefulSet" .Release.Namespace .Release.Name | dig "spec" "replicas" 0 | int -}}
  {{- $members := list -}}
  {{- if and (not .Values.store) (int .Values.replicas) -}}
    {{- range $ordinal := untilStep (int .Values.replicas) $installed 1 -}}
      {{- $pod := printf "%s-%d" $.Release.Name $ordinal -}}
      {{- $statuses := lookup "v1" "Pod" $.Release.Namespace $pod | dig "status" "containerStatuses" list -}}
      {{- if not (contains "this broker was removed from its cluster" (toJson $statuses)) }}{{ $members = append $members $pod }}{{ end -}}
    {{- end -}}
  {{- end -}}
  {{- with $members -}}
    {{- $command := printf "kubectl exec -n %s %s-0 -- klamm cluster" $.Release.Namespace $.Release.Name -}}
    {{- fail (printf "%s must leave the cluster first. `%s brokers` shows the ids; run `%s remove ID` for each. See docs/operate/helm.md#scaling" (join ", " .) $command $command) -}}
  {{- end -}}
{{- end -}}

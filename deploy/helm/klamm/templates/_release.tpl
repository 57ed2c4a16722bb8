{{- /*
Choices that depend on what is installed. `lookup` finds nothing under `helm template`.
With --reuse-values, a release of chart 0.1.0 has no defaults for later values, so each of those may be missing.
*/ -}}

{{- define "klamm.labels" -}}
{{ toJson (dict "app" .Release.Name "app.kubernetes.io/name" "klamm" "app.kubernetes.io/instance" .Release.Name) }}
{{- end -}}

{{- /* The pod spec of the installed StatefulSet, or {}. */ -}}
{{- define "klamm.installedPod" -}}
  {{- lookup "apps/v1" "StatefulSet" .Release.Namespace .Release.Name | dig "spec" "template" "spec" dict | toJson -}}
{{- end -}}

{{- /*
Where the cluster secret is: "reference" for secretKeyRef, "isGenerated", and "kept", the data of chart 0.1.0's random Secret.
Brokers with different secrets can't talk to each other, so a release that has that Secret keeps it.
*/ -}}
{{- define "klamm.clusterSecret" -}}
  {{- $found := dict -}}
  {{- $settings := include "klamm.settings" . | fromJson -}}
  {{- $old := lookup "v1" "Secret" .Release.Namespace (print .Release.Name "-cluster") -}}
  {{- if eq (dig "metadata" "annotations" "meta.helm.sh/release-name" "" $old) .Release.Name -}}
    {{- $_ := set $found "kept" $old.data -}}
  {{- end -}}
  {{- if or .Values.store (hasKey $settings.secret "KLAMM_CLUSTER_SECRET") (hasKey $settings.plain "KLAMM_CLUSTER_SECRET") -}}
    {{- if (.Values.clusterSecret).name }}{{ fail "clusterSecret has no effect with store, or with cluster.secret in config; remove one" }}{{ end -}}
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
The pods' service account: "name" and "isCreated". A release that runs under the namespace's default account stays there unless
values ask for another one, since that account may have a cloud role or pull secrets.
*/ -}}
{{- define "klamm.serviceAccount" -}}
  {{- $values := .Values.serviceAccount | default dict -}}
  {{- $installed := include "klamm.installedPod" . | fromJson -}}
  {{- if not (dig "create" true $values) -}}
    {{- if $values.annotations }}{{ fail "serviceAccount.annotations needs serviceAccount.create=true" }}{{ end -}}
    {{- toJson (dict "name" $values.name) -}}
  {{- else if and $installed (not (or $installed.serviceAccountName $values.name $values.annotations)) -}}
    {}
  {{- else -}}
    {{- toJson (dict "name" ($values.name | default .Release.Name) "isCreated" true) -}}
  {{- end -}}
{{- end -}}

{{- /* required, preferred or none. Brokers that were installed without the requirement may be bound to one node by their disks. */ -}}
{{- define "klamm.antiAffinity" -}}
  {{- $installed := include "klamm.installedPod" . | fromJson -}}
  {{- $wasFree := and $installed (not (dig "affinity" "podAntiAffinity" "requiredDuringSchedulingIgnoredDuringExecution" list $installed)) -}}
  {{- .Values.antiAffinity | default (or .Values.store $wasFree | empty | ternary "required" "preferred") -}}
{{- end -}}

{{- define "klamm.affinity" -}}
  {{- $affinity := deepCopy (.Values.affinity | default dict) -}}
  {{- $rule := include "klamm.antiAffinity" . -}}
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
    {{- fail (printf "%s must leave the cluster first. `%s brokers` shows the ids; run `%s remove ID` for each. See docs/helm.md#scaling" (join ", " .) $command $command) -}}
  {{- end -}}
{{- end -}}

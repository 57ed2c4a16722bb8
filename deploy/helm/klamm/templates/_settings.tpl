{{- /* The brokers' configuration as variables. Templates return JSON, since they can return only text. */ -}}

{{- /* A value as the broker reads it. Helm has each number of a values file as a float64. */ -}}
{{- define "klamm.text" -}}
  {{- if kindIs "string" . -}}
    {{- . -}}
  {{- else if kindIs "slice" . -}}
    {{- range $index, $item := . }}{{ if $index }},{{ end }}{{ include "klamm.text" $item }}{{ end -}}
  {{- else if not (kindIs "invalid" .) -}}
    {{- toJson . -}}
  {{- end -}}
{{- end -}}

{{- /* A map with each value as text, for labels and annotations. */ -}}
{{- define "klamm.texts" -}}
  {{- $texts := dict -}}
  {{- range $key, $value := . }}{{ $_ := set $texts $key (include "klamm.text" $value) }}{{ end -}}
  {{- toJson $texts -}}
{{- end -}}

{{- /* Adds the keys of .config to the map .into, and notes them in .keys. `--set config.num.partitions=6` gives nested maps. */ -}}
{{- define "klamm.flatten" -}}
  {{- range $part, $value := .config -}}
    {{- $key := print $.prefix $part -}}
    {{- $variable := print "KLAMM_" ($key | trimPrefix "klamm." | upper | replace "." "_") -}}
    {{- if kindIs "map" $value -}}
      {{- include "klamm.flatten" (dict "config" $value "prefix" (print $key ".") "into" $.into "keys" $.keys "problems" $.problems) -}}
    {{- else if not (kindIs "invalid" $value) -}}
      {{- with get $.keys $variable }}{{ $_ := set $.problems (print "config." .) (printf "another key of config sets %q too" $variable) }}{{ end -}}
      {{- $_ := set $.keys $variable $key -}}
      {{- $_ := set $.into $variable (include "klamm.text" $value) -}}
      {{- if kindIs "float64" $value -}}
        {{- if ge (maxf $value (mulf $value -1)) 9007199254740992.0 -}}
          {{- $_ := set $.problems (print "config." $key) "Helm rounds numbers from 2^53 on; put it in quotes" -}}
        {{- end -}}
      {{- end -}}
    {{- end -}}
  {{- end -}}
{{- end -}}

{{- /* The variables that have a text: {"plain": {…}, "secret": {…}}. Those of `config` override the chart's. */ -}}
{{- define "klamm.settings" -}}
  {{- $name := .Release.Name -}}
  {{- $host := printf "$(POD_NAME).%s-brokers" $name -}}
  {{- $namespace := .Release.Namespace -}}
  {{- $all := dict
    "KLAMM_ADVERTISED_ADDRESS" (printf "%s.%s.svc:9092" $host $namespace)
    "KLAMM_PEER_HOST" $host
    "KLAMM_PEER_LISTEN" "0.0.0.0:9093"
    "KLAMM_HTTP_ALLOWED_HOSTS" (printf "%s.%s,%s-brokers.%s,%s.%s" $name $namespace $name $namespace $host $namespace) -}}
  {{- with .Values.store }}{{ $_ := set $all "KLAMM_STORE" (toString .) }}{{ end -}}
  {{- with .Values.journal }}{{ $_ := set $all "KLAMM_STORE_JOURNAL" . }}{{ end -}}
  {{- if (.Values.tls).secret -}}
    {{- $_ := set $all "KLAMM_SSL_CERTIFICATE_LOCATION" "/etc/klamm/tls/tls.crt" -}}
    {{- $_ := set $all "KLAMM_SSL_KEY_LOCATION" "/etc/klamm/tls/tls.key" -}}
    {{- $_ := set $all "KLAMM_LISTEN" "SSL://0.0.0.0:9092" -}}
    {{- $_ := set $all "KLAMM_HTTP_SSL" "true" -}}
    {{- with .Values.tls.caKey }}{{ $_ := set $all "KLAMM_SSL_CA_LOCATION" (print "/etc/klamm/tls/" .) }}{{ end -}}
  {{- else if (.Values.tls).caKey -}}
    {{- $_ := set .problems "tls.caKey" "it needs tls.secret, the Secret that has this key" -}}
  {{- end -}}
  {{- if (.Values.kerberos).secret -}}
    {{- $_ := set $all "KRB5_CONFIG" "/etc/klamm/kerberos/krb5.conf" -}}
    {{- /* The replay cache's default directory, /var/tmp, is on the read-only root file system. */ -}}
    {{- $_ := set $all "KRB5RCACHEDIR" "/var/lib/klamm" -}}
  {{- end -}}
  {{- $given := dict -}}
  {{- include "klamm.flatten" (dict "config" .Values.config "prefix" "" "into" $given "keys" dict "problems" .problems) -}}
  {{- range $variable, $text := $given }}{{ $_ := set $all $variable $text }}{{ end -}}
  {{- /* The chart can't see what $(NAME) stands for, and leaves that to the broker. */ -}}
  {{- $log := coalesce $all.KLAMM_STORE_LOG $all.KLAMM_STORE $all.KLAMM_STORE_META | default "" -}}
  {{- if and $all.KLAMM_STORE_JOURNAL (not (regexMatch `(^|,) *((s3|gs|az)://|\$\()` $log)) -}}
    {{- fail "journal needs an object store for the records: s3://, gs:// or az://, without tiered+, in store or in config's store.log" -}}
  {{- end -}}

  {{- $settings := dict "plain" dict "secret" dict -}}
  {{- $hidden := "^KLAMM_(STORE(_META|_LOG|_INDEX|_JOURNAL)?|REGISTRY_URL)$|_(PASSWORD|CATALOG_TOKEN|CATALOG_CREDENTIAL|SECRET|SASL_.*_USERS?|KEYSTORE_KEY|CERTIFICATE_CHAIN|CERTIFICATES)$" -}}
  {{- range $variable, $text := $all -}}
    {{- $isSecret := or (regexMatch $hidden $variable) (regexMatch "://[^/]*@" $text) -}}
    {{- /* Kubernetes expands $(NAME), and $$ to $, only in the pod's own text. */ -}}
    {{- if and $isSecret (not (regexMatch `\$\([-.\w]+\)` (replace "$$" " " $text))) -}}
      {{- $_ := set $settings.secret $variable (replace "$$" "$" $text) -}}
    {{- else -}}
      {{- $_ := set $settings.plain $variable $text -}}
    {{- end -}}
  {{- end -}}
  {{- toJson $settings -}}
{{- end -}}

{{- /* The container's `env`. What a text may refer to comes before it. */ -}}
{{- define "klamm.env" -}}
  {{- $name := .Release.Name -}}
  {{- $settings := .settings -}}
  {{- $sources := dict -}}
  {{- if not .Values.store -}}
    {{- range $variable := list "KLAMM_CLUSTER_SEEDS" "KLAMM_CLUSTER_BOOTSTRAP_EXPECT" -}}
      {{- $_ := set $sources $variable (dict "configMapKeyRef" (dict "name" (print $name "-seeds") "key" $variable)) -}}
    {{- end -}}
  {{- end -}}
  {{- with (include "klamm.clusterSecret" . | fromJson).reference }}{{ $_ := set $sources "KLAMM_CLUSTER_SECRET" (dict "secretKeyRef" .) }}{{ end -}}
  {{- range $variable, $_ := $settings.secret -}}
    {{- $_ := set $sources $variable (dict "secretKeyRef" (dict "name" (print $name "-chart-settings") "key" $variable)) -}}
  {{- end -}}

  {{- $env := list (dict "name" "POD_NAME" "valueFrom" (dict "fieldRef" (dict "fieldPath" "metadata.name"))) -}}
  {{- range .Values.env -}}
    {{- if or (eq .name "POD_NAME" "KLAMM_HTTP_SSL") (hasKey $sources .name) (hasKey $settings.plain .name) -}}
      {{- $_ := set $.problems (print "env." .name) "that variable belongs to the chart or to config; set its key in config" -}}
    {{- else if hasKey . "value" -}}
      {{- $env = append $env (set (omit . "value") "value" (include "klamm.text" .value)) -}}
    {{- else -}}
      {{- $env = append $env . -}}
    {{- end -}}
  {{- end -}}
  {{- range $variable, $source := $sources -}}
    {{- if not (hasKey $settings.plain $variable) }}{{ $env = append $env (dict "name" $variable "valueFrom" $source) }}{{ end -}}
  {{- end -}}
  {{- range $refersToSetting := list false true -}}
    {{- range $variable, $text := $settings.plain -}}
      {{- if eq (contains "$(KLAMM_" $text) $refersToSetting }}{{ $env = append $env (dict "name" $variable "value" $text) }}{{ end -}}
    {{- end -}}
  {{- end -}}
  {{- toYaml $env -}}
{{- end -}}

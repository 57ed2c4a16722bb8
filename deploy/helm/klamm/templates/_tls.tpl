{{- /*
Works out which ports of a broker use TLS, by the broker's own rules: the probes must use its scheme, and an upgrade must not leave
brokers that can't reach each other. `lookup` finds nothing under `helm template`.
*/ -}}

{{- /* A container's variables as a map, from its .env and from the Secret named .secret. One with another source is "$(NAME)". */ -}}
{{- define "klamm.variables" -}}
  {{- $variables := dict -}}
  {{- with .secret -}}
    {{- range $name, $data := (lookup "v1" "Secret" $.namespace (toString .)).data }}{{ $_ := set $variables $name (b64dec $data | trim) }}{{ end -}}
  {{- end -}}
  {{- range .env }}{{ $_ := set $variables .name (hasKey . "valueFrom" | ternary (printf "$(%s)" .name) (.value | default "" | trim)) }}{{ end -}}
  {{- toJson $variables -}}
{{- end -}}

{{- /* "true" if the given variables configure a Kafka listener with TLS, else "false". Fails if they hide the listeners. */ -}}
{{- define "klamm.hasTlsListener" -}}
  {{- $listen := get . "KLAMM_LISTEN" -}}
  {{- $map := get . "KLAMM_LISTENER_SECURITY_PROTOCOL_MAP" -}}
  {{- $isHidden := or (contains "$(" $map) (regexMatch `(^|,) *(\$\([^)]*\) *(,|$)|[^,]*\$\([^,]*://)` $listen) -}}
  {{- if not $listen -}}
    {{- range keys . }}{{ if regexMatch "^(KLAMM_CONFIG|KAFKA_.*LISTENERS)$" . }}{{ $isHidden = true }}{{ end }}{{ end -}}
  {{- end -}}
  {{- if $isHidden -}}
    {{- fail "the chart can't see whether a listener has TLS; in config, set listen and any listener.security.protocol.map with the protocols written out, or set both http.ssl and peer.ssl to true, false or optional" -}}
  {{- end -}}
  {{- $protocols := dict -}}
  {{- range splitList "," $map }}{{ $pair := splitList ":" (trim .) }}{{ $_ := set $protocols (first $pair) (last $pair) }}{{ end -}}
  {{- $hasTls := false -}}
  {{- range splitList "," $listen -}}
    {{- $name := contains "://" . | ternary (trim . | splitList "://" | first) "PLAINTEXT" -}}
    {{- if has (get $protocols $name | default $name) (list "SSL" "SASL_SSL") }}{{ $hasTls = true }}{{ end -}}
  {{- end -}}
  {{- $hasTls -}}
{{- end -}}

{{- /* The value of .key, http.ssl or peer.ssl, under .variables. "auto" becomes "false" without a TLS listener, so any other has TLS. */ -}}
{{- define "klamm.tlsMode" -}}
  {{- $mode := get .variables (print "KLAMM_" (.key | upper | replace "." "_")) | default "auto" | lower -}}
  {{- if not (has $mode (list "auto" "true" "false" "optional")) -}}
    {{- fail (printf "%s must be auto, true, false or optional, written out in config" .key) -}}
  {{- end -}}
  {{- if and (eq $mode "auto") (eq (include "klamm.hasTlsListener" .variables) "false") }}false{{ else }}{{ $mode }}{{ end -}}
{{- end -}}

{{- /* From the map of klamm.context: the "scheme" of probes and hooks, and "peerMode", the klamm.tlsMode of peer.ssl. */ -}}
{{- define "klamm.tls" -}}
  {{- $sources := dict "env" (include "klamm.env" . | fromYamlArray) "secret" .Values.secret "namespace" .Release.Namespace -}}
  {{- $variables := include "klamm.variables" $sources | fromJson -}}
  {{- $isHttps := has (include "klamm.tlsMode" (dict "key" "http.ssl" "variables" $variables)) (list "auto" "true") -}}
  {{- if and $isHttps (get $variables "KLAMM_SSL_CLIENT_AUTH" | lower | eq "required") -}}
    {{- fail "with HTTPS, ssl.client.auth=required refuses the probes, which have no certificate; set it for the Kafka listener only, as listener.name.ssl.ssl.client.auth" -}}
  {{- end -}}
  {{- $peerMode := include "klamm.tlsMode" (dict "key" "peer.ssl" "variables" $variables) -}}
  {{- toJson (dict "scheme" ($isHttps | ternary "HTTPS" "HTTP") "peerMode" $peerMode) -}}
{{- end -}}

{{- /*
Refuses an upgrade whose brokers could not reach the running ones. .peerMode is the new one, and a pod's annotation has its own.
Pods of charts before 0.3.0 have none: their brokers use TLS between them only with peer.ssl=true.
*/ -}}
{{- define "klamm.checkPeerSwitch" -}}
  {{- $name := .Release.Name -}}
  {{- $namespace := .Release.Namespace -}}
  {{- $installed := lookup "apps/v1" "StatefulSet" $namespace $name | dig "spec" "replicas" 0 | int -}}
  {{- $wanted := kindIs "invalid" .replicas | ternary (max $installed 1) .replicas | int -}}
  {{- $count := max $installed $wanted | int -}}
  {{- range $ordinal := until (and (gt $wanted 0) (gt $count 1) | ternary $count 0) -}}
    {{- $pod := lookup "v1" "Pod" $namespace (printf "%s-%d" $name $ordinal) -}}
    {{- if and $pod (not $pod.metadata.deletionTimestamp) -}}
      {{- $running := dig "metadata" "annotations" "klamm.io/peer-ssl" "" $pod -}}
      {{- if not $running -}}
        {{- $running = "false" -}}
        {{- range $pod.spec.containers -}}
          {{- $secret := .envFrom | default (list dict) | first | dig "secretRef" "name" "" -}}
          {{- $variables := include "klamm.variables" (dict "env" .env "secret" $secret "namespace" $namespace) | fromJson -}}
          {{- if get $variables "KLAMM_PEER_SSL" | lower | eq "true" }}{{ $running = "true" }}{{ end -}}
        {{- end -}}
        {{- if and (eq $running "true") (eq $.peerMode "auto") -}}
          {{- fail (printf "%s is from an earlier chart; keep peer.ssl: true in config until this upgrade has restarted every broker" $pod.metadata.name) -}}
        {{- end -}}
      {{- end -}}
      {{- if and (not (has "optional" (list $running $.peerMode))) (ne (eq $running "false") (eq $.peerMode "false")) -}}
        {{- $change := eq $running "false" | ternary "uses plain text between brokers, and new pods would require TLS" "requires TLS between brokers, and new pods would use plain text" -}}
        {{- fail (printf "%s %s. First upgrade with the certificate and with `peer.ssl: optional` in config, and wait for `kubectl rollout status -n %s statefulset %s`. Then repeat this upgrade. See docs/operate/helm.md#switching-tls-on-or-off" $pod.metadata.name $change $namespace $name) -}}
      {{- end -}}
    {{- end -}}
  {{- end -}}
{{- end -}}

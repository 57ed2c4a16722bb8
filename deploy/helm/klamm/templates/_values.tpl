{{- /*
Checks the values. One that is unknown, malformed or without effect is refused, since it may be a mistyped security setting. Templates
collect these in the map .problems, so that one error lists them all. It names keys only: a value may be a password.
With --reuse-values, a release of chart 0.1.0 has no defaults for later values, so each of those may be missing.
*/ -}}

{{- /* The form of each value. `any` is left to values.schema.json and to Kubernetes. */ -}}
{{- define "klamm.forms" -}}
replicas: any
image: { repository: any, tag: any, pullPolicy: any }
imagePullSecrets: a list of maps with a name
store: any
journal: a string
secret: any
disk: { size: any, class: any }
clusterSecret: { name: a string, key: a string }
config: a map
tls: { secret: a string, caKey: a string }
kerberos: { secret: a string }
serviceAccount: { create: true or false, name: a string, annotations: a map, automountToken: true or false }
antiAffinity: required, preferred or none
minReadySeconds: any
resources: any
podLabels: a map
podAnnotations: a map
podSecurityContext: a map
nodeSelector: a map
tolerations: a list of maps
affinity: a map
topologySpreadConstraints: a list of maps
priorityClassName: a string
env: a list of maps with a name
volumes: a list of maps with a name
volumeMounts: a list of maps with a name
# A parent chart's condition, and what Helm passes to every subchart.
enabled: any
global: any
{{- end -}}

{{- /* "true" if .value has .form. */ -}}
{{- define "klamm.hasForm" -}}
  {{- if kindIs "map" .form -}}
    {{- kindIs "map" .value -}}
  {{- else if hasPrefix "a list" .form -}}
    {{- $isGood := kindIs "slice" .value -}}
    {{- range $isGood | ternary .value list -}}
      {{- if not (kindIs "map" .) -}}
        {{- $isGood = false -}}
      {{- else if and (hasSuffix "name" $.form) (not (kindIs "string" .name)) -}}
        {{- $isGood = false -}}
      {{- end -}}
    {{- end -}}
    {{- $isGood -}}
  {{- else if eq .form "required, preferred or none" -}}
    {{- has .value (list "required" "preferred" "none") -}}
  {{- else -}}
    {{- or (eq .form "any") (kindIs (get (dict "a string" "string" "a map" "map" "true or false" "bool") .form) .value) -}}
  {{- end -}}
{{- end -}}

{{- /*
Removes from .values what does not fit .forms. The map .problems gets its path and the reason, unless it is empty.
An unknown value may only be null, which is how --set drops it from a file.
*/ -}}
{{- define "klamm.prune" -}}
  {{- range $key, $value := .values -}}
    {{- $form := get $.forms $key -}}
    {{- $path := print $.prefix $key -}}
    {{- if not $form -}}
      {{- if not (kindIs "invalid" $value) }}{{ $_ := set $.problems $path "the chart has no such value" }}{{ end -}}
      {{- $_ := unset $.values $key -}}
    {{- else if ne (include "klamm.hasForm" (dict "value" $value "form" $form)) "true" -}}
      {{- if not (has (toJson $value) (list "null" `""` "[]" "{}")) -}}
        {{- $_ := set $.problems $path (print "it must be " (kindIs "map" $form | ternary "a map" $form)) -}}
      {{- end -}}
      {{- $_ := unset $.values $key -}}
    {{- else if kindIs "map" $form -}}
      {{- include "klamm.prune" (dict "values" $value "forms" $form "prefix" (print $path ".") "problems" $.problems) -}}
    {{- end -}}
  {{- end -}}
{{- end -}}

{{- /*
Fills the map .into with what the other templates read: Release, the Values that fit, the brokers' settings, and the problems.
It is passed and not returned, since JSON would round the 64-bit numbers of --set.
*/ -}}
{{- define "klamm.context" -}}
  {{- $values := deepCopy (omit .root.Values) -}}
  {{- $problems := dict -}}
  {{- include "klamm.prune" (dict "values" $values "forms" (include "klamm.forms" . | fromYaml) "prefix" "" "problems" $problems) -}}
  {{- range $key, $value := dict "Release" .root.Release "Values" $values "problems" $problems }}{{ $_ := set $.into $key $value }}{{ end -}}
  {{- $_ := set .into "settings" (include "klamm.settings" .into | fromJson) -}}
{{- end -}}

{{- /* Fails if any value has a problem. Templates note these as they go, so this runs those that do. */ -}}
{{- define "klamm.checkValues" -}}
  {{- range list "klamm.env" "klamm.serviceAccount" "klamm.podLabels" }}{{ $_ := include . $ }}{{ end -}}
  {{- $lines := "" -}}
  {{- range $path, $reason := .problems }}{{ $lines = printf "%s\n  %q: %s" $lines $path $reason }}{{ end -}}
  {{- with $lines }}{{ fail (print "correct or remove these values (--reuse-values keeps old ones: pass a corrected copy of `helm get values -o yaml` instead):" .) }}{{ end -}}
{{- end -}}

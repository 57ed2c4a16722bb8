{{- /*
Checks the values. Chart 0.1.0 ignored what it did not know, and its values files must still install. So an unknown value, or a later
one in another form, is left out with a warning. Warnings name keys only: a value may be a password.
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

{{- /* Removes from .values what does not fit .forms. The map .ignored gets its path and the reason. */ -}}
{{- define "klamm.prune" -}}
  {{- range $key, $value := .values -}}
    {{- $form := get $.forms $key -}}
    {{- $path := print $.prefix $key -}}
    {{- if not $form -}}
      {{- $_ := set $.ignored $path "the chart has no such value" -}}
      {{- $_ := unset $.values $key -}}
    {{- else if ne (include "klamm.hasForm" (dict "value" $value "form" $form)) "true" -}}
      {{- if $value }}{{ $_ := set $.ignored $path (print "it must be " (kindIs "map" $form | ternary "a map" $form)) }}{{ end -}}
      {{- $_ := unset $.values $key -}}
    {{- else if kindIs "map" $form -}}
      {{- include "klamm.prune" (dict "values" $value "forms" $form "prefix" (print $path ".") "ignored" $.ignored) -}}
    {{- end -}}
  {{- end -}}
{{- end -}}

{{- /*
Fills the map .into with what the other templates read: Release, the Values that fit, the brokers' settings, and what is ignored.
It is passed and not returned, since JSON would round the 64-bit numbers of --set.
*/ -}}
{{- define "klamm.context" -}}
  {{- $values := deepCopy (omit .root.Values) -}}
  {{- $ignored := dict -}}
  {{- include "klamm.prune" (dict "values" $values "forms" (include "klamm.forms" . | fromYaml) "prefix" "" "ignored" $ignored) -}}
  {{- range $key, $value := dict "Release" .root.Release "Values" $values "ignored" $ignored }}{{ $_ := set $.into $key $value }}{{ end -}}
  {{- $_ := set .into "settings" (include "klamm.settings" .into | fromJson) -}}
{{- end -}}

{{- /* A line for each value that has no effect. Templates note these as they go, so this runs those that do. */ -}}
{{- define "klamm.warnings" -}}
  {{- range list "klamm.env" "klamm.serviceAccount" "klamm.podLabels" }}{{ $_ := include . $ }}{{ end -}}
  {{- $lines := list -}}
  {{- range $path, $reason := .ignored }}{{ $lines = append $lines (printf "WARNING: %q is ignored: %s." $path $reason) }}{{ end -}}
  {{- toJson $lines -}}
{{- end -}}

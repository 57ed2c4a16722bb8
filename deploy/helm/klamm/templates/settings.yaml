{{- $context := dict }}{{ include "klamm.context" (dict "root" . "into" $context) -}}
{{- $name := .Release.Name -}}
{{- with $context.settings.secret }}
---
# The settings that may contain a password.
apiVersion: v1
kind: Secret
metadata: { name: {{ $name }}-chart-settings, labels: {{ include "klamm.labels" $ }} }
data:
  {{- range $variable, $text := . }}
  {{ $variable }}: {{ b64enc $text | quote }}
  {{- end }}
{{- end }}
{{- if not .Values.store }}
---
# These change with the number of brokers. They are not in the pod template, so scaling restarts no broker.
apiVersion: v1
kind: ConfigMap
metadata: { name: {{ $name }}-seeds, labels: {{ include "klamm.labels" . }} }
data:
  KLAMM_CLUSTER_SEEDS: "{{ range $i := until (int .Values.replicas) }}{{ if $i }},{{ end }}{{ $name }}-{{ $i }}.{{ $name }}-brokers:9093{{ end }}"
  KLAMM_CLUSTER_BOOTSTRAP_EXPECT: "{{ include "klamm.text" .Values.replicas }}"
{{- end }}

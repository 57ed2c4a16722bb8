{{- $context := dict }}{{ include "klamm.context" (dict "root" . "into" $context) -}}
{{- $name := .Release.Name -}}
{{- $secret := include "klamm.clusterSecret" $context | fromJson -}}
{{- if $secret.isGenerated }}
# The brokers' shared secret is the token of an account that has no rights. The control plane fills it in once, so the chart renders
# nothing random.
apiVersion: v1
kind: ServiceAccount
metadata: { name: {{ $name }}-peers, labels: {{ include "klamm.labels" . }} }
automountServiceAccountToken: false
---
apiVersion: v1
kind: Secret
type: kubernetes.io/service-account-token
metadata:
  name: {{ $name }}-peers
  labels: {{ include "klamm.labels" . }}
  annotations: { kubernetes.io/service-account.name: {{ $name }}-peers }
{{- else if $secret.kept }}
apiVersion: v1
kind: Secret
metadata: { name: {{ $name }}-cluster, labels: {{ include "klamm.labels" . }} }
data: {{ toJson $secret.kept }}
{{- end }}

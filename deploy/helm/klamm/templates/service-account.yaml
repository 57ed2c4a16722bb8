{{- $context := dict }}{{ include "klamm.context" (dict "root" . "into" $context) -}}
{{- $account := include "klamm.serviceAccount" $context | fromJson -}}
{{- if $account.isCreated }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ quote $account.name }}
  labels: {{ include "klamm.labels" . }}
  {{- with $context.Values.serviceAccount.annotations }}
  annotations: {{ include "klamm.texts" . }}
  {{- end }}
automountServiceAccountToken: {{ $context.Values.serviceAccount.automountToken | default false }}
{{- end }}

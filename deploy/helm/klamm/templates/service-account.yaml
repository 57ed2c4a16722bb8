{{- $account := include "klamm.serviceAccount" . | fromJson -}}
{{- if $account.isCreated }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ quote $account.name }}
  labels: {{ include "klamm.labels" . }}
  {{- with (.Values.serviceAccount).annotations }}
  annotations: {{ include "klamm.texts" . }}
  {{- end }}
automountServiceAccountToken: {{ (.Values.serviceAccount).automountToken | default false }}
{{- end }}

{{- $context := dict }}{{ include "klamm.context" (dict "root" . "into" $context) -}}
{{- with $context -}}
{{- include "klamm.checkValues" . -}}
{{- include "klamm.checkScaleIn" . -}}
{{- $name := .Release.Name -}}
{{- $settings := .settings -}}
{{- $tls := include "klamm.tls" . | fromJson -}}
{{- include "klamm.checkPeerSwitch" (dict "Release" .Release "replicas" .Values.replicas "peerMode" $tls.peerMode) -}}
{{- $scheme := $tls.scheme -}}
{{- $annotations := set (include "klamm.texts" .Values.podAnnotations | fromJson) "klamm.io/peer-ssl" $tls.peerMode -}}
{{- with $settings.secret -}}
  {{- /* Restarts the brokers when a secret setting changes. derivePassword is salted scrypt: a plain hash would let readers guess passwords. */ -}}
  {{- $_ := set $annotations "checksum/settings" (derivePassword 1 "maximum" (toJson .) $name $.Release.Namespace | sha256sum) -}}
{{- end -}}
{{- $volumes := .Values.volumes | default list -}}
{{- $mounts := prepend (.Values.volumeMounts | default list) (dict "name" "data" "mountPath" "/var/lib/klamm") -}}
{{- if .Values.store }}{{ $volumes = append $volumes (dict "name" "data" "emptyDir" dict) }}{{ end -}}
{{- /* Iceberg's key index and SQL's spills need a folder for temporary files, and the root is read-only. */ -}}
{{- $paths := list -}}
{{- range $mounts }}{{ $paths = append $paths (toString .mountPath | trimSuffix "/") }}{{ end -}}
{{- if not (has "/tmp" $paths) -}}
  {{- $volumes = append $volumes (dict "name" "klamm-tmp" "emptyDir" dict) -}}
  {{- $mounts = append $mounts (dict "name" "klamm-tmp" "mountPath" "/tmp") -}}
{{- end -}}
{{- with (.Values.kerberos).secret -}}
  {{- $volumes = append $volumes (dict "name" "kerberos" "secret" (dict "secretName" .)) -}}
  {{- $mounts = append $mounts (dict "name" "kerberos" "mountPath" "/etc/klamm/kerberos" "readOnly" true) -}}
{{- end -}}
{{- with (.Values.tls).secret -}}
  {{- $volumes = append $volumes (dict "name" "tls" "secret" (dict "secretName" .)) -}}
  {{- $mounts = append $mounts (dict "name" "tls" "mountPath" "/etc/klamm/tls" "readOnly" true) -}}
{{- end }}
apiVersion: apps/v1
kind: StatefulSet
metadata: { name: {{ quote $name }}, labels: {{ include "klamm.labels" . }} }
spec:
  serviceName: {{ $name }}-brokers
  replicas: {{ include "klamm.text" .Values.replicas }}
  podManagementPolicy: Parallel
  minReadySeconds: {{ hasKey .Values "minReadySeconds" | ternary .Values.minReadySeconds 30 | int }}
  selector: { matchLabels: { app: {{ quote $name }} } }
  template:
    metadata:
      labels: {{ include "klamm.podLabels" . }}
      annotations: {{ toJson $annotations }}
    spec:
      # A broker that stops gives its partitions to the others first.
      terminationGracePeriodSeconds: 115
      {{- with (include "klamm.serviceAccount" . | fromJson).name }}
      serviceAccountName: {{ quote . }}
      {{- end }}
      securityContext: {{ .Values.podSecurityContext | default (dict "runAsNonRoot" true "runAsUser" 10001 "fsGroup" 10001 "fsGroupChangePolicy" "OnRootMismatch") | toJson }}
      {{- with include "klamm.affinity" . | fromJson }}
      affinity: {{ toJson . }}
      {{- end }}
      {{- with .Values.topologySpreadConstraints }}
      topologySpreadConstraints: {{ toJson . }}
      {{- else }}
      topologySpreadConstraints:
        - { topologyKey: topology.kubernetes.io/zone, maxSkew: 1, whenUnsatisfiable: ScheduleAnyway, labelSelector: { matchLabels: { app: {{ quote $name }} } } }
      {{- end }}
      {{- with .Values.nodeSelector }}
      nodeSelector: {{ include "klamm.texts" . }}
      {{- end }}
      {{- range $field := list "imagePullSecrets" "tolerations" "priorityClassName" }}
      {{- with get $context.Values $field }}
      {{ $field }}: {{ toJson . }}
      {{- end }}
      {{- end }}
      containers:
        - name: {{ include "klamm.containerName" . }}
          image: "{{ .Values.image.repository }}:{{ include "klamm.text" .Values.image.tag }}"
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          {{- with .Values.secret }}
          envFrom: [{ secretRef: { name: {{ quote . }} } }]
          {{- end }}
          env:
            {{- include "klamm.env" . | nindent 12 }}
          ports: [{ name: kafka, containerPort: 9092 }, { name: peers, containerPort: 9093 }, { name: http, containerPort: 8080 }]
          # /livez answers while a broker loads or waits for its peers, so a long start is not killed.
          startupProbe: { httpGet: { path: /livez, port: http, scheme: {{ $scheme }} }, periodSeconds: 2, failureThreshold: 150 }
          # A rolling update goes on once this broker's replicas have caught up.
          readinessProbe: { httpGet: { path: /readyz, port: http, scheme: {{ $scheme }} }, periodSeconds: 5 }
          livenessProbe: { httpGet: { path: /livez, port: http, scheme: {{ $scheme }} }, periodSeconds: 20, failureThreshold: 6 }
          # A broker delays its shutdown by up to 25 s while the others could not do without it.
          lifecycle: { preStop: { httpGet: { path: /stopz, port: http, scheme: {{ $scheme }} } } }
          # The pod's status says why a broker did not start.
          terminationMessagePolicy: FallbackToLogsOnError
          resources: {{ .Values.resources | default dict | toJson }}
          securityContext: { allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: { drop: [ALL] } }
          volumeMounts: {{ toJson $mounts }}
      {{- with $volumes }}
      volumes: {{ toJson . }}
      {{- end }}
  {{- if not .Values.store }}
  volumeClaimTemplates:
    - metadata: { name: data }
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.disk.class }}
        {{- /* '""' asks for a volume without a class. */}}
        storageClassName: {{ toString . | trimAll `"'` | quote }}
        {{- end }}
        resources: { requests: { storage: {{ include "klamm.text" .Values.disk.size | quote }} } }
  {{- end }}
{{- end }}

{{- $name := .Release.Name -}}
apiVersion: v1
kind: Service
metadata: { name: {{ $name }}, labels: { app: {{ $name }} } }
spec:
  selector: { app: {{ $name }} }
  ports: [{ name: kafka, port: 9092 }, { name: http, port: 8080 }]
---
# Names of the single brokers, by which clients and other brokers reach them.
apiVersion: v1
kind: Service
metadata: { name: {{ $name }}-brokers, labels: { app: {{ $name }} } }
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: { app: {{ $name }} }
  ports: [{ name: kafka, port: 9092 }, { name: peers, port: 9093 }]
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: { name: {{ $name }}, labels: { app: {{ $name }} } }
spec:
  maxUnavailable: 1
  selector: { matchLabels: { app: {{ $name }} } }
---
{{- if not .Values.store }}
# What only the brokers know: by it they know each other. An upgrade keeps it.
{{- $kept := lookup "v1" "Secret" .Release.Namespace (printf "%s-cluster" $name) }}
apiVersion: v1
kind: Secret
metadata: { name: {{ $name }}-cluster, labels: { app: {{ $name }} } }
data: { secret: {{ if $kept }}{{ $kept.data.secret }}{{ else }}{{ randAlphaNum 40 | b64enc }}{{ end }} }
---
{{- end }}
apiVersion: apps/v1
kind: StatefulSet
metadata: { name: {{ $name }}, labels: { app: {{ $name }} } }
spec:
  serviceName: {{ $name }}-brokers
  replicas: {{ .Values.replicas }}
  podManagementPolicy: Parallel
  selector: { matchLabels: { app: {{ $name }} } }
  template:
    metadata: { labels: { app: {{ $name }} } }
    spec:
      # A broker that stops gives its partitions to the others first.
      terminationGracePeriodSeconds: 90
      securityContext: { runAsNonRoot: true, runAsUser: 10001, fsGroup: 10001 }
      containers:
        - name: klamm
          image: "{{ .Values.image.repository }}:{{ .Values.image.tag }}"
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          {{- if .Values.secret }}
          envFrom: [{ secretRef: { name: {{ .Values.secret }} } }]
          {{- end }}
          env:
            - { name: POD_NAME, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
            - { name: KLAMM_ADVERTISED_ADDRESS, value: "$(POD_NAME).{{ $name }}-brokers.{{ .Release.Namespace }}.svc:9092" }
            - { name: KLAMM_PEER_HOST, value: "$(POD_NAME).{{ $name }}-brokers" }
            - { name: KLAMM_PEER_LISTEN, value: "0.0.0.0:9093" }
            {{- if not (hasKey (.Values.config | default dict) "http.allowed.hosts") }}
            - { name: KLAMM_HTTP_ALLOWED_HOSTS, value: "{{ $name }}.{{ .Release.Namespace }},{{ $name }}-brokers.{{ .Release.Namespace }},$(POD_NAME).{{ $name }}-brokers.{{ .Release.Namespace }}" }
            {{- end }}
            {{- if .Values.store }}
            - { name: KLAMM_STORE, value: {{ .Values.store | quote }} }
            {{- else }}
            - { name: KLAMM_CLUSTER_SEEDS, value: "{{ range $i := until (int .Values.replicas) }}{{ if $i }},{{ end }}{{ $name }}-{{ $i }}.{{ $name }}-brokers:9093{{ end }}" }
            - { name: KLAMM_CLUSTER_BOOTSTRAP_EXPECT, value: "{{ .Values.replicas }}" }
            - { name: KLAMM_CLUSTER_SECRET, valueFrom: { secretKeyRef: { name: {{ $name }}-cluster, key: secret } } }
            {{- end }}
            {{- range $key, $value := .Values.config }}
            {{- $text := kindIs "float64" $value | ternary (int64 $value | toString) (toString $value) }}
            - { name: KLAMM_{{ $key | trimPrefix "klamm." | upper | replace "." "_" }}, value: {{ $text | quote }} }
            {{- end }}
          ports: [{ name: kafka, containerPort: 9092 }, { name: peers, containerPort: 9093 }, { name: http, containerPort: 8080 }]
          # /livez answers while a broker loads or waits for its peers, so a long start is not killed.
          startupProbe: { httpGet: { path: /livez, port: http }, periodSeconds: 2, failureThreshold: 150 }
          # A rolling update goes on once this broker's replicas have caught up.
          readinessProbe: { httpGet: { path: /readyz, port: http }, periodSeconds: 5 }
          livenessProbe: { httpGet: { path: /livez, port: http }, periodSeconds: 20, failureThreshold: 6 }
          resources: {{ toJson .Values.resources }}
          securityContext: { allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: { drop: [ALL] } }
          volumeMounts: [{ name: data, mountPath: /var/lib/klamm }]
      {{- if .Values.store }}
      volumes: [{ name: data, emptyDir: {} }]
      {{- else }}
  volumeClaimTemplates:
    - metadata: { name: data }
      spec:
        accessModes: [ReadWriteOnce]
        {{- if .Values.disk.class }}
        storageClassName: {{ .Values.disk.class }}
        {{- end }}
        resources: { requests: { storage: {{ .Values.disk.size }} } }
      {{- end }}

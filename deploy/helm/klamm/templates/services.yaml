{{- $name := .Release.Name -}}
apiVersion: v1
kind: Service
metadata: { name: {{ quote $name }}, labels: {{ include "klamm.labels" . }} }
spec:
  selector: { app: {{ quote $name }} }
  ports: [{ name: kafka, port: 9092 }, { name: http, port: 8080 }]
---
# Names of the single brokers, by which clients and other brokers reach them.
apiVersion: v1
kind: Service
metadata: { name: {{ $name }}-brokers, labels: {{ include "klamm.labels" . }} }
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: { app: {{ quote $name }} }
  ports: [{ name: kafka, port: 9092 }, { name: peers, port: 9093 }]

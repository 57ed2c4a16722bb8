# Three brokers over an object store. Set the store and its credentials, then: kubectl apply -f deploy/kubernetes/klamm.yml
# Clients in the cluster connect to klamm:9092. Scale with: kubectl scale statefulset klamm --replicas 5
apiVersion: v1
kind: Secret
metadata: { name: klamm-store }
stringData:
  KLAMM_STORE: s3://BUCKET/PREFIX
  AWS_REGION: us-east-1
  AWS_ACCESS_KEY_ID: ""
  AWS_SECRET_ACCESS_KEY: ""
---
apiVersion: v1
kind: Service
metadata: { name: klamm }
spec:
  selector: { app: klamm }
  ports: [{ name: kafka, port: 9092 }]
---
# Names of the single brokers, by which clients and other brokers reach them.
apiVersion: v1
kind: Service
metadata: { name: klamm-brokers }
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: { app: klamm }
  ports: [{ name: kafka, port: 9092 }, { name: peers, port: 9093 }]
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: { name: klamm }
spec:
  maxUnavailable: 1
  selector: { matchLabels: { app: klamm } }
---
apiVersion: apps/v1
kind: StatefulSet
metadata: { name: klamm }
spec:
  serviceName: klamm-brokers
  replicas: 3
  podManagementPolicy: Parallel
  # DNS caches keep a replaced pod's old address for up to 30 s.
  minReadySeconds: 30
  selector: { matchLabels: { app: klamm } }
  template:
    metadata: { labels: { app: klamm } }
    spec:
      # A broker that stops gives its partitions to the others first.
      terminationGracePeriodSeconds: 60
      securityContext: { runAsNonRoot: true, runAsUser: 10001, seccompProfile: { type: RuntimeDefault } }
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - { weight: 100, podAffinityTerm: { topologyKey: kubernetes.io/hostname, labelSelector: { matchLabels: { app: klamm } } } }
      # A private registry needs imagePullSecrets: [{ name: SECRET }] here.
      containers:
        - name: klamm
          image: klamm
          # For the tag latest, Kubernetes' default is Always, which fails on an image that was loaded into kind or minikube.
          imagePullPolicy: IfNotPresent
          envFrom: [{ secretRef: { name: klamm-store } }]
          env:
            - { name: POD_NAME, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
            - { name: POD_NAMESPACE, valueFrom: { fieldRef: { fieldPath: metadata.namespace } } }
            - { name: KLAMM_ADVERTISED_ADDRESS, value: "$(POD_NAME).klamm-brokers.$(POD_NAMESPACE).svc:9092" }
            - { name: KLAMM_HTTP_ALLOWED_HOSTS, value: "$(POD_NAME).klamm-brokers,$(POD_NAME).klamm-brokers.$(POD_NAMESPACE),klamm-brokers.$(POD_NAMESPACE)" }
            - { name: KLAMM_PEER_LISTEN, value: "0.0.0.0:9093" }
          ports: [{ name: kafka, containerPort: 9092 }, { name: peers, containerPort: 9093 }, { name: http, containerPort: 8080 }]
          # /livez answers while a broker loads or waits for its peers, so a long start is not killed.
          startupProbe: { httpGet: { path: /livez, port: http }, periodSeconds: 2, failureThreshold: 150 }
          # A rolling update goes on once this broker's replicas have caught up.
          readinessProbe: { httpGet: { path: /readyz, port: http }, periodSeconds: 5 }
          livenessProbe: { httpGet: { path: /livez, port: http }, periodSeconds: 20, failureThreshold: 6 }
          resources: { requests: { cpu: 250m, memory: 256Mi }, limits: { memory: 1Gi } }
          securityContext: { allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: { drop: [ALL] } }
          volumeMounts: [{ name: tmp, mountPath: /tmp }]
      volumes: [{ name: tmp, emptyDir: {} }]

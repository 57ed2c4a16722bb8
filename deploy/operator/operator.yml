apiVersion: v1
kind: Namespace
metadata: { name: klamm-system, labels: { pod-security.kubernetes.io/enforce: restricted } }
---
apiVersion: v1
kind: ServiceAccount
metadata: { name: klamm-operator, namespace: klamm-system }
---
# Server-side apply needs create and patch. To serve one namespace, bind this role by a RoleBinding there, and pass --namespace.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: { name: klamm-operator }
rules:
  - { apiGroups: [klamm.io], resources: [klammclusters, klammtopics, klammusers, klammroles], verbs: [get, list, watch] }
  - { apiGroups: [klamm.io], resources: [klammclusters/status, klammtopics/status, klammusers/status, klammroles/status], verbs: [patch] }
  - { apiGroups: [apps], resources: [statefulsets], verbs: [get, list, watch, create, patch, delete] }
  - { apiGroups: [""], resources: [persistentvolumeclaims], verbs: [get, list, watch, create, patch, delete] }
  - { apiGroups: [""], resources: [services], verbs: [get, list, create, patch, delete] }
  - { apiGroups: [""], resources: [pods], verbs: [list, watch, delete] }
  - { apiGroups: [""], resources: [pods/eviction], verbs: [create] }
  - { apiGroups: [policy], resources: [poddisruptionbudgets], verbs: [get, create, patch] }
  # list, watch and update are for the passwords of KlammUsers.
  - { apiGroups: [""], resources: [secrets], verbs: [get, list, watch, create, update] }
  # Which topics, users and roles of a cluster the operator manages.
  - { apiGroups: [""], resources: [configmaps], verbs: [get, create, patch] }
  - { apiGroups: [events.k8s.io], resources: [events], verbs: [create] }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: { name: klamm-operator }
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: klamm-operator }
subjects: [{ kind: ServiceAccount, name: klamm-operator, namespace: klamm-system }]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: { name: klamm-operator-lease, namespace: klamm-system }
rules:
  - { apiGroups: [coordination.k8s.io], resources: [leases], verbs: [create] }
  - { apiGroups: [coordination.k8s.io], resources: [leases], resourceNames: [klamm-operator], verbs: [get, update] }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: { name: klamm-operator-lease, namespace: klamm-system }
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: klamm-operator-lease }
subjects: [{ kind: ServiceAccount, name: klamm-operator, namespace: klamm-system }]
---
apiVersion: apps/v1
kind: Deployment
metadata: { name: klamm-operator, namespace: klamm-system }
spec:
  # More are safe: one leads.
  replicas: 1
  selector: { matchLabels: { app.kubernetes.io/name: klamm-operator } }
  template:
    metadata:
      labels: { app.kubernetes.io/name: klamm-operator }
      annotations: { prometheus.io/scrape: "true", prometheus.io/port: "8080" }
    spec:
      serviceAccountName: klamm-operator
      enableServiceLinks: false
      securityContext: { runAsNonRoot: true, runAsUser: 10001, seccompProfile: { type: RuntimeDefault } }
      # A private registry needs imagePullSecrets: [{ name: SECRET }] here.
      containers:
        - name: operator
          image: klamm-operator
          imagePullPolicy: IfNotPresent
          args: [run, "--metrics-address=0.0.0.0:8080"]
          ports: [{ name: metrics, containerPort: 8080 }]
          livenessProbe: { httpGet: { path: /livez, port: metrics }, periodSeconds: 20, timeoutSeconds: 5, failureThreshold: 6 }
          env: [{ name: POD_NAME, valueFrom: { fieldRef: { fieldPath: metadata.name } } }]
          resources: { requests: { cpu: 20m, memory: 64Mi }, limits: { memory: 512Mi } }
          securityContext: { allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: { drop: [ALL] } }

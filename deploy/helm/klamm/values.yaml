# docs/operate/helm.md explains these values.

# Brokers. On disks of their own, at least three keep what one of them loses.
replicas: 3

image: { repository: klamm, tag: latest, pullPolicy: IfNotPresent }
imagePullSecrets: []

# Where everything is kept, such as s3://BUCKET/PREFIX. Empty: on the brokers' own disks, by default three copies of each record.
store: ""
# PostgreSQL or Redis as the journal of an object store, such as postgres://USER:PASSWORD@HOST/DATABASE. It can't be removed again.
journal: ""
# The name of a Secret whose keys become variables, such as AWS_ACCESS_KEY_ID and KLAMM_SASL_FIRST_USER.
secret: ""

# The disk of each broker, if store is empty.
disk: { size: 20Gi, class: "" }
# A Secret with the key by which brokers on their own disks authenticate each other. Empty: the control plane generates one.
clusterSecret: { name: "", key: secret }

# Configuration keys, such as: num.partitions: 6
config: {}

# A Secret with tls.crt and tls.key. It turns TLS on for Kafka clients, for HTTP and between brokers.
# caKey names its key with trusted certificates, such as ca.crt. Only client certificates and peer.ssl: true need it.
tls: { secret: "", caKey: "" }

# A Secret with krb5.keytab and optionally krb5.conf. In config, set sasl.kerberos.keytab: /etc/klamm/kerberos/krb5.keytab
kerberos: { secret: "" }

# Without a name, the namespace's default account. With create: true, or with annotations, the chart creates one, named as the release.
serviceAccount: { name: "", annotations: {}, automountToken: false }

# Whether brokers must be on different nodes: required, preferred or none. On disks, choose required if there is a node for each.
antiAffinity: preferred

# How long a new pod must have been ready before an update replaces the next. DNS caches keep a pod's old address for up to 30 s.
minReadySeconds: 30

resources: { requests: { cpu: 250m, memory: 256Mi }, limits: { memory: 1Gi } }

# These go to the pods as they are.
podLabels: {}
podAnnotations: {}
podSecurityContext: { runAsNonRoot: true, runAsUser: 10001, fsGroup: 10001, fsGroupChangePolicy: OnRootMismatch, seccompProfile: { type: RuntimeDefault } }
nodeSelector: {}
tolerations: []
affinity: {}
# Empty: spread over zones where possible.
topologySpreadConstraints: []
priorityClassName: ""
env: []
volumes: []
volumeMounts: []

# Three brokers on their own disks, with logins. docs/operate/kubernetes.md has all fields.
apiVersion: klamm.io/v1alpha1
kind: KlammCluster
metadata: { name: events }
spec:
  image: klamm:latest
  replicas: 3
  storage: { size: 20Gi }
  authentication: true
  config: { num.partitions: 6 }

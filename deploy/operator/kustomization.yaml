# kubectl apply --server-side -k deploy/operator. See docs/operate/kubernetes.md.
resources: [crds.yml, operator.yml]
# Where you pushed the image of deploy/operator/Dockerfile.
images: [{ name: klamm-operator, newName: klamm-operator, newTag: latest }]

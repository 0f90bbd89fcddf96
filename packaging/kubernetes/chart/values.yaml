# petal's docs/kubernetes.md explains these values.

# Required: the image that was built from petal's Containerfile.
image: ""
imagePullSecrets: []

# Required: the API addresses (admin.listen) of petal nodes. List several, for failover.
nodes: []

# A Secret in the chart's namespace. Its key "token" holds an access token for the operator role.
tokenSecret: petal-token

# A Secret in the chart's namespace whose key "secret" holds the CHAP secret of the volumes. If this is empty, the chart makes one.
# Set it if you deploy the output of `helm template`, which would make another secret each time.
chapSecret: ""

# The prefix of the names of the driver's disks. Kubernetes clusters that share a petal cluster
# need different prefixes. Never change it while volumes exist.
prefix: k8s

# The name of the storage class to create, or "" for none.
storageClass:
  name: petal
  default: false
  parameters: {}

# The values of siteLabel on the machines that use volumes. They must match petal's site names.
# If the list is empty, topology is disabled.
sites: []
siteLabel: topology.kubernetes.io/zone

# Needs the resource definitions and the snapshot controller of kubernetes-csi/external-snapshotter.
snapshots: false

# Also enables VolumeGroupSnapshots if snapshots are on. They need the resource definitions groupsnapshot.storage.k8s.io/v1,
# and stay off if Helm finds that the cluster lacks them. `helm template` cannot detect that.
groupSnapshots: true

# Changed block tracking for backup programs. Needs snapshots, and the resource definition of
# kubernetes-csi/external-snapshot-metadata.
snapshotMetadata:
  # A Secret of the type kubernetes.io/tls, for petal-csi-metadata.NAMESPACE, or "" to disable the feature.
  tlsSecret: ""
  # The certificate of the authority that signed it, in PEM format.
  authority: ""

replicas: 2
kubeletDir: /var/lib/kubelet

sidecars:
  provisioner: registry.k8s.io/sig-storage/csi-provisioner:v6.3.0
  attacher: registry.k8s.io/sig-storage/csi-attacher:v4.12.0
  resizer: registry.k8s.io/sig-storage/csi-resizer:v2.2.0
  snapshotter: registry.k8s.io/sig-storage/csi-snapshotter:v8.6.0
  snapshotMetadata: registry.k8s.io/sig-storage/csi-snapshot-metadata:v1.0.0
  registrar: registry.k8s.io/sig-storage/csi-node-driver-registrar:v2.18.1

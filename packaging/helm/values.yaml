# The image with dfs-cli. docs/guides/kubernetes.md says how to build it.
image: dfs:latest
imagePullPolicy: IfNotPresent
imagePullSecrets: []

# The --root-dir of the kubelet. k0s has /var/lib/k0s/kubelet, and MicroK8s /var/snap/microk8s/common/var/lib/kubelet.
kubeletDir: /var/lib/kubelet

sidecars:
  provisioner: registry.k8s.io/sig-storage/csi-provisioner:v5.3.0
  resizer: registry.k8s.io/sig-storage/csi-resizer:v1.14.0
  snapshotter: registry.k8s.io/sig-storage/csi-snapshotter:v8.3.0
  registrar: registry.k8s.io/sig-storage/csi-node-driver-registrar:v2.14.0

# true, false, or auto: on if Kubernetes has the resources for volume snapshots.
snapshots: auto

controller:
  # Needed if the network of the pods does not reach the storage cluster.
  hostNetwork: false
  priorityClassName: system-cluster-critical
  nodeSelector: {}
  tolerations: []
  resources: {}

# The node plugin and the mounter. They must run on each node whose pods use volumes.
node:
  priorityClassName: system-node-critical
  nodeSelector:
    kubernetes.io/os: linux
  tolerations:
    - operator: Exists
  resources: {}

mounter:
  # All mounts of a node share these. A limit for memory that is reached kills mounts.
  resources:
    requests: {cpu: 100m, memory: 256Mi}
  # How long it may wait for files that are not stored yet, when its pod is deleted.
  terminationGracePeriodSeconds: 120

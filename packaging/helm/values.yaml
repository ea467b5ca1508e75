# The image that contains dfs-cli. docs/using/kubernetes.md explains how to build it.
image: dfs:latest
imagePullPolicy: IfNotPresent
imagePullSecrets: []

# The kubelet's --root-dir. k0s uses /var/lib/k0s/kubelet, and MicroK8s uses /var/snap/microk8s/common/var/lib/kubelet.
kubeletDir: /var/lib/kubelet

sidecars:
  provisioner: registry.k8s.io/sig-storage/csi-provisioner:v5.3.0
  resizer: registry.k8s.io/sig-storage/csi-resizer:v1.14.0
  snapshotter: registry.k8s.io/sig-storage/csi-snapshotter:v8.3.0
  registrar: registry.k8s.io/sig-storage/csi-node-driver-registrar:v2.14.0

# true, false, or auto (enabled if the volume snapshot CRDs are installed).
snapshots: auto

controller:
  # Enable this if the pod network cannot reach the storage cluster.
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
  # All mounts on a node share these resources. If you set a memory limit, mounts are killed when they reach it.
  resources:
    requests: {cpu: 100m, memory: 256Mi}
  # How long the mounter can wait for pending writes to be stored when its pod is deleted.
  terminationGracePeriodSeconds: 120

apiVersion: storage.k8s.io/v1
kind: CSIDriver
metadata:
  name: dfs.csi
spec:
  attachRequired: false
  # The kubelet passes fsGroup to the driver instead of changing files itself.
  fsGroupPolicy: File
  volumeLifecycleModes: [Persistent]
{{- if include "dfs.hasSnapshots" . }}
---
apiVersion: snapshot.storage.k8s.io/v1
kind: VolumeSnapshotClass
metadata:
  name: dfs
driver: dfs.csi
deletionPolicy: Delete
{{- end }}
